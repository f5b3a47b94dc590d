package shell

import (
	"fmt"
	"math"
	"math/big"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Units that may follow a number. A day has 24 hours and a year 365 days, as in the nats CLI. Months are
// refused, since M could also mean minutes.
var timeUnits = units(map[string]int64{
	"ns nanosecond nanoseconds":                     1,
	"us µs μs microsecond microseconds":             int64(time.Microsecond),
	"ms msec msecs millis millisecond milliseconds": int64(time.Millisecond),
	"s sec secs second seconds":                     int64(time.Second),
	"m min mins minute minutes":                     int64(time.Minute),
	"h hr hrs hour hours":                           int64(time.Hour),
	"d day days":                                    24 * int64(time.Hour),
	"w wk wks week weeks":                           7 * 24 * int64(time.Hour),
	"y yr yrs year years":                           365 * 24 * int64(time.Hour),
})

// byteUnits are decimal, and binary with an i: 1 kB is 1000 bytes, 1 KiB is 1024.
var byteUnits = units(map[string]int64{
	"b byte bytes": 1,
	"k kb":         1e3, "m mb": 1e6, "g gb": 1e9, "t tb": 1e12,
	"ki kib": 1 << 10, "mi mib": 1 << 20, "gi gib": 1 << 30, "ti tib": 1 << 40,
})

var countUnits = units(map[string]int64{"k": 1e3, "m": 1e6})

func units(spelled map[string]int64) map[string]int64 {
	all := map[string]int64{}
	for names, n := range spelled {
		for name := range strings.FieldsSeq(names) {
			all[name] = n
		}
	}
	return all
}

// amounts matches a number and the unit after it, with optional space between them.
var amounts = regexp.MustCompile(`^([0-9][0-9_]*(?:\.[0-9]+)?|\.[0-9]+)\s*([a-zA-Zµμ]*)(?:\s*,\s*|\s+and\s+|\s*)`)

// DurationForms tells the user how to write a duration.
const DurationForms = "write a number with its unit, such as 500ms, 90s, 15m, 1h30m, 30d or 2w"

// ParseDuration understands what time.ParseDuration does, and days, weeks, years and whole words.
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	sum, rest, negative := new(big.Rat), text, false
	if after, found := strings.CutPrefix(rest, "-"); found {
		rest, negative = strings.TrimSpace(after), true
	}
	for first := true; first || rest != ""; first = false {
		m := amounts.FindStringSubmatch(rest)
		if m == nil {
			return 0, fmt.Errorf("%q is not a length of time; %s", text, DurationForms)
		}
		unit, known := timeUnits[strings.ToLower(m[2])]
		switch {
		case m[2] == "":
			return 0, fmt.Errorf("%q has no unit; %s", text, DurationForms)
		case m[2] == "M" || !known && strings.HasPrefix(strings.ToLower(m[2]), "mo"):
			return 0, fmt.Errorf("%q: months differ in length; write days, such as 30d, or m for minutes", text)
		case !known:
			return 0, fmt.Errorf("%q: there is no unit %s; %s", text, m[2], DurationForms)
		}
		sum.Add(sum, times(m[1], unit))
		rest = rest[len(m[0]):]
	}
	if negative {
		sum.Neg(sum)
	}
	ns, _ := new(big.Float).SetRat(sum).Int(nil) // fractions of a nanosecond are dropped
	if !ns.IsInt64() {
		return 0, fmt.Errorf("%q is too long; at most 292 years are possible", text)
	}
	return time.Duration(ns.Int64()), nil
}

func times(number string, unit int64) *big.Rat {
	// Cannot fail: number has matched the regexp amounts.
	r, _ := new(big.Rat).SetString(strings.ReplaceAll(number, "_", ""))
	return r.Mul(r, new(big.Rat).SetInt64(unit))
}

const (
	countForms = "write a whole number, such as 1000 or 1_000; 10k is 10000"
	sizeForms  = "write bytes, or a number with its unit: 10MB and 10GB are decimal, 10MiB and 10GiB binary"
)

// parseNumber parses a whole number, which may be followed by one of the units.
func parseNumber(text string, units map[string]int64, forms string) (*big.Int, error) {
	unsigned := strings.TrimLeft(text, "+-")
	if len(unsigned) > 1 && unsigned[0] == '0' && strings.ContainsRune("xXbBoO", rune(unsigned[1])) {
		if n, ok := new(big.Int).SetString(text, 0); ok {
			return n, nil
		}
	}
	m := amounts.FindStringSubmatch(unsigned)
	if m == nil || strings.TrimRight(m[0], " ") != unsigned || len(text)-len(unsigned) > 1 {
		return nil, fmt.Errorf("%q is not a number; %s", text, forms)
	}
	unit, known := int64(1), true
	if m[2] != "" {
		unit, known = units[strings.ToLower(m[2])]
	}
	if !known {
		return nil, fmt.Errorf("%q: there is no unit %s; %s", text, m[2], forms)
	}
	r := times(m[1], unit)
	if !r.IsInt() {
		return nil, fmt.Errorf("%q is not whole; %s", text, forms)
	}
	n := new(big.Int).Set(r.Num())
	if text[0] == '-' {
		n.Neg(n)
	}
	return n, nil
}

// fits returns an error that names the limit if n does not fit into an integer of the given bits.
func fits(n *big.Int, bits int, signed bool) error {
	low, high := new(big.Int), new(big.Int).Lsh(big.NewInt(1), uint(bits))
	if signed {
		high.Rsh(high, 1)
		low.Neg(high)
	}
	if n.Cmp(low) < 0 {
		return fmt.Errorf("%v is too small; %v is the least", n, low)
	}
	if n.Cmp(high) >= 0 {
		return fmt.Errorf("%v is too large; %v is the most", n, high.Sub(high, big.NewInt(1)))
	}
	return nil
}

// ParseBool understands what people write for yes and no in files and variables.
func ParseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "1", "t", "true", "y", "yes", "on":
		return true, nil
	case "0", "f", "false", "n", "no", "off":
		return false, nil
	}
	return false, fmt.Errorf("%q is neither yes nor no; write true, yes, on or 1, or false, no, off or 0", text)
}

// Days formats a duration with days, which time.Duration does not use.
func Days(d time.Duration) string {
	const day = 24 * time.Hour
	if d < day || d > math.MaxInt64-day {
		return d.String()
	}
	text := strconv.Itoa(int(d/day)) + "d"
	if rest := d % day; rest > 0 {
		text += rest.String()
	}
	return text
}

// SetNumber sets target, a field of an integer type, if the number fits.
func SetNumber(n *big.Int, target reflect.Value) error {
	signed := target.CanInt()
	if err := fits(n, target.Type().Bits(), signed); err != nil {
		return err
	}
	if signed {
		target.SetInt(n.Int64())
	} else {
		target.SetUint(n.Uint64())
	}
	return nil
}

// ParseCount returns a whole number, such as 10k.
func ParseCount(text string) (*big.Int, error) { return parseNumber(text, countUnits, countForms) }

// ParseSize returns a number of bytes, such as 10MiB.
func ParseSize(text string) (*big.Int, error) { return parseNumber(text, byteUnits, sizeForms) }
