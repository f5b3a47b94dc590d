package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// chart is the last hour of one measure. Its paths lie in a box that is 100 high and has a unit of
// width for each second.
type chart struct {
	Title, Class     string
	Now, Top, Median string // the last value, the highest, and the last one of the lower line
	Line, Area, Low  string
	Seconds          int64
}

// Minutes says how far back the chart goes.
func (c chart) Minutes() int64 { return c.Seconds / 60 }

// measure is a number of each step. known is false where there was nothing to measure.
type measure func(api.Activity) (value float32, known bool)

// plot has what the charts of a node or store share.
type plot struct {
	steps             []api.Activity
	step, from, width int64 // seconds
}

// charts draws the steps, which are in the order of time. Less than an hour gets the whole width.
func charts(steps []api.Activity, step int64, now time.Time, disk string) []chart {
	const hour, least = 3600, 300
	end := now.Unix() / step * step
	p := plot{steps: slices.DeleteFunc(steps, func(a api.Activity) bool { return a.At < end-hour }), step: step, width: least}
	if len(p.steps) > 0 {
		p.width = max((end-p.steps[0].At+least-1)/least*least, least)
	}
	p.from = end - p.width
	for i := 1; i < len(p.steps); i++ { // a store that is not used is not measured, and keeps its size
		if p.steps[i].DiskBytes == 0 {
			p.steps[i].DiskBytes = p.steps[i-1].DiskBytes
		}
	}
	type a = api.Activity
	return []chart{
		p.draw("Appends a second", "", rate, func(s a) (float32, bool) { return s.Appends, true }, nil),
		p.draw("Append time, 99 %", "", millis, func(s a) (float32, bool) { return s.AppendP99, s.AppendP99 > 0 }, func(s a) (float32, bool) { return s.AppendP50, s.AppendP50 > 0 }),
		p.draw("Errors a second", "errors", rate, func(s a) (float32, bool) { return s.Errors, true }, nil),
		p.draw("Reads a second", "reads", rate, func(s a) (float32, bool) { return s.Reads, true }, nil),
		p.draw("Read time, 99 %", "reads", millis, func(s a) (float32, bool) { return s.ReadP99, s.ReadP99 > 0 }, func(s a) (float32, bool) { return s.ReadP50, s.ReadP50 > 0 }),
		p.draw(disk, "disk", func(n float32) string { return size(n) }, func(s a) (float32, bool) { return float32(s.DiskBytes), s.DiskBytes > 0 }, nil),
	}
}

func (p plot) draw(title, class string, write func(float32) string, upper, lower measure) chart {
	c := chart{Title: title, Class: class, Now: "–", Seconds: p.width}
	var top float32
	for _, s := range p.steps {
		value, known := upper(s)
		if top = max(top, value); known && s.At >= p.from+p.width-p.step {
			if c.Now = write(value); lower != nil {
				median, _ := lower(s)
				c.Median = write(median)
			}
		}
	}
	if c.Top = write(top); top == 0 {
		c.Class, top = "none", 1
	}
	if c.Line, c.Area = p.paths(upper, top); lower != nil {
		c.Low, _ = p.paths(lower, top)
	}
	return c
}

// paths returns a line, and the area below it. Both have gaps where nothing is known.
func (p plot) paths(of measure, top float32) (line, area string) {
	var lines, areas, run strings.Builder
	var begin, last int64
	finish := func() {
		if run.Len() > 0 {
			fmt.Fprintf(&lines, "M%sh0", &run) // a single point is a dot
			fmt.Fprintf(&areas, "M%sV100H%dz", &run, begin)
			run.Reset()
		}
	}
	for _, s := range p.steps {
		value, known := of(s)
		if !known {
			continue
		}
		x := min(s.At-p.from, p.width) // another node's clock may be ahead
		if run.Len() == 0 || x-last > p.step {
			finish()
			begin = x
		}
		fmt.Fprintf(&run, "%d,%.0f ", x, 100-100*value/top)
		last = x
	}
	finish()
	return lines.String(), areas.String()
}
