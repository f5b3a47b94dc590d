package console

import (
	"fmt"
	"html/template"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/quorate/quorate/internal/base/english"
)

func plain(v any) string { return fmt.Sprint(v) }

// number formats an integer with thousands separators.
func number(n any) string {
	if p, ok := n.(*int); ok {
		if p == nil {
			return "?"
		}
		n = *p
	}
	return english.GroupDigits(plain(n))
}

func count(n any, noun string) string { return english.WithNoun(number(n), noun) }

// rate formats a number with only as many digits as are useful.
func rate(n float32) string {
	if n >= 10 {
		return number(int64(n + .5))
	}
	return strconv.FormatFloat(float64(n), 'g', 2, 32)
}

func millis(ms float32) string {
	switch {
	case ms == 0:
		return "–"
	case ms >= 1000:
		return rate(ms/1000) + " s"
	}
	return rate(ms) + " ms"
}

// size formats a number of bytes, given as any numeric type.
func size(bytes any) string {
	n, _ := strconv.ParseFloat(plain(bytes), 64)
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	for ; n >= 1024 && len(units) > 1; units = units[1:] {
		n /= 1024
	}
	return rate(float32(n)) + " " + units[0]
}

// span formats a duration in milliseconds without rounding it.
func span(ms int) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace((time.Duration(ms) * time.Millisecond).String())
}

// Time formats a time, and omits the date if it is today.
func (v *visit) Time(t time.Time) template.HTML {
	t, form := t.UTC(), time.DateTime
	if t.Format(time.DateOnly) == v.Now.Format(time.DateOnly) {
		form = time.TimeOnly
	}
	return template.HTML(fmt.Sprintf(`<time datetime="%s">%s</time>`, t.Format(time.RFC3339), t.Format(form)))
}

// Ago returns roughly how far a time is from the present.
func (v *visit) Ago(t time.Time) string {
	d := v.Now.Sub(t).Abs()
	var text string
	switch {
	case d < 2*time.Second:
		return "just now"
	case d < 2*time.Minute:
		text = fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		text = fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		text = fmt.Sprintf("%d h", d/time.Hour)
	default:
		text = count(max(v.Now.Unix()-t.Unix(), t.Unix()-v.Now.Unix())/86400, "day")
	}
	if t.After(v.Now) {
		return "in " + text
	}
	return text + " ago"
}

// sentence capitalizes a message from the cluster.
func sentence(text string) string {
	if text != "" && text[0] >= 'a' && text[0] <= 'z' {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return text
}

// hidden reports whether a character is invisible, or changes the direction of other text. Joiners are
// exempt, since scripts and emoji need them.
func hidden(r rune) bool {
	if r < 0x7f {
		return r < ' ' && r != '\n' && r != '\t' && r != '\r'
	}
	return r != '\u200c' && r != '\u200d' && unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp)
}

// visible writes hidden characters as escapes.
func visible(text string) string {
	if !strings.ContainsFunc(text, hidden) {
		return text
	}
	var out strings.Builder
	for _, r := range text {
		if hidden(r) {
			out.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}
