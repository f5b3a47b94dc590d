package shell

import "fmt"

// Count formats a number with a noun, given in the singular: 1 event, 2 events.
func Count[N int | int64 | uint64](n N, one string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %ss", n, one)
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

// Already returns the end of a sentence about some events, which states how many of them an earlier command
// has written.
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
