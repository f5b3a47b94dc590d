package console

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// chart is the last hour of one measure. Its paths lie in a box that is 100 high and has a unit of
// width for each second.
type chart struct {
	Title, Class    string
	Top             string // the highest value
	Legend          []series
	Scale           [3]string // the labels of the vertical axis, from the top
	Line, Area, Low string
	Seconds         int64
}

// series is a line of a chart, with its last value.
type series struct {
	Name, Now string
	Low       bool // it is the lower, dotted line
}

// tick is a label of the time axis.
type tick struct {
	Percent int64
	Label   string
}

// Ticks divides the time into five parts, each of whole minutes.
func (c chart) Ticks() []tick {
	ticks := make([]tick, 6)
	for i := range int64(5) {
		ticks[i] = tick{20 * i, fmt.Sprintf("−%d", c.Minutes()/5*(5-i))}
	}
	ticks[0].Label += " min"
	ticks[5] = tick{100, "now"}
	return ticks
}

// unit is how the values of a chart are written, and where its vertical axis ends.
type unit struct {
	write func(float32) string
	end   func(top float64) float64
}

var (
	perSecond    = unit{rate, roundDecimal}
	milliseconds = unit{millis, roundDecimal}
	diskBytes    = unit{func(n float32) string { return size(n) }, func(top float64) float64 {
		return math.Exp2(math.Ceil(math.Log2(top)))
	}}
)

// roundDecimal rounds top up to a round number whose half is round too.
func roundDecimal(top float64) float64 {
	power := math.Pow(10, math.Floor(math.Log10(top)))
	if top <= power {
		return power
	}
	return 2 * power * math.Ceil(top/power/2)
}

// line is a measure with its name in the legend.
type line struct {
	name string
	of   measure
}

// Minutes is how far back the chart goes.
func (c chart) Minutes() int64 { return c.Seconds / 60 }

// measure extracts a value from a step. known is false where there was nothing to measure.
type measure func(api.Activity) (value float32, known bool)

// plot has what the charts of a node or store share.
type plot struct {
	steps             []api.Activity
	step, from, width int64 // seconds
}

// charts draws the steps, which are in chronological order. If they cover less than an hour, they still fill
// the whole width.
func charts(steps []api.Activity, step int64, now time.Time, disk, diskLine string) []chart {
	const hour, least = 3600, 300
	end := now.Unix() / step * step
	p := plot{
		steps: slices.DeleteFunc(steps, func(a api.Activity) bool { return a.At < end-hour }), step: step, width: least,
	}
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
	counted := func(name string, of func(a) float32) line {
		return line{name, func(s a) (float32, bool) { return of(s), true }}
	}
	measured := func(name string, of func(a) float32) line { // 0 stands for no measurement
		return line{name, func(s a) (float32, bool) { return of(s), of(s) > 0 }}
	}
	return []chart{
		p.draw("Appends a second", "", perSecond, counted("appends", func(s a) float32 { return s.Appends })),
		p.draw("Append time", "", milliseconds, measured("99 %", func(s a) float32 { return s.AppendP99 }),
			measured("median", func(s a) float32 { return s.AppendP50 })),
		p.draw("Errors a second", "errors", perSecond, counted("errors", func(s a) float32 { return s.Errors })),
		p.draw("Reads a second", "reads", perSecond, counted("reads", func(s a) float32 { return s.Reads })),
		p.draw("Read time", "reads", milliseconds, measured("99 %", func(s a) float32 { return s.ReadP99 }),
			measured("median", func(s a) float32 { return s.ReadP50 })),
		p.draw(disk, "disk", diskBytes, measured(diskLine, func(s a) float32 { return float32(s.DiskBytes) })),
	}
}

// draw draws a chart with one line, or with an upper and a lower line.
func (p plot) draw(title, class string, u unit, lines ...line) chart {
	c := chart{Title: title, Class: class, Seconds: p.width, Scale: [3]string{2: "0"}}
	var top float32
	for i, l := range lines {
		now := "–"
		for _, s := range p.steps {
			value, known := l.of(s)
			top = max(top, value)
			if known && s.At >= p.from+p.width-p.step {
				now = u.write(value)
			}
		}
		c.Legend = append(c.Legend, series{l.name, now, i > 0})
	}
	end := float32(1)
	c.Top = u.write(top)
	if top > 0 {
		end = float32(u.end(float64(top)))
		c.Scale[0], c.Scale[1] = u.write(end), u.write(end/2)
	} else {
		c.Class = "none"
	}
	c.Line, c.Area = p.paths(lines[0].of, end)
	if len(lines) > 1 {
		c.Low, _ = p.paths(lines[1].of, end)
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
