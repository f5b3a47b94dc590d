// Package english formats numbers and their nouns for messages.
package english

import "fmt"

// Count formats a number with a noun, given in the singular: 1 event, 2000 events.
func Count[N int | int64 | uint64](n N, noun string) string { return WithNoun(fmt.Sprint(n), noun) }

// GroupedCount is Count with separators: 2,000 events.
func GroupedCount(n int, noun string) string { return WithNoun(Grouped(n), noun) }

// Grouped formats a number that is not negative with separators: 2,000.
func Grouped(n int) string { return GroupDigits(fmt.Sprint(n)) }

// GroupDigits puts a comma between the thousands of a decimal number.
func GroupDigits(digits string) string {
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// WithNoun appends a noun to a formatted number, in the plural unless the number is 1.
func WithNoun(number, noun string) string {
	if number != "1" {
		noun += "s"
	}
	return number + " " + noun
}

// Are is Count with its verb: 1 event is, 2 events are.
func Are[N int | int64 | uint64](n N, one string) string {
	if n == 1 {
		return "1 " + one + " is"
	}
	return Count(n, one) + " are"
}

// Were is Are in the past tense.
func Were[N int | int64 | uint64](n N, one string) string {
	if n == 1 {
		return "1 " + one + " was"
	}
	return Count(n, one) + " were"
}

// Already returns a clause saying that n of the events were already there, such as ", 2 of them were there
// already". of is the total number of events.
func Already(n, of int) string {
	switch {
	case n == 0:
		return ""
	case of == 1:
		return ", which was there already"
	case n == 1:
		return ", 1 of them was there already"
	}
	return fmt.Sprintf(", %d of them were there already", n)
}
