package shell

import "strings"

// DidYouMean returns a question with the name that was probably meant, or nothing.
func DidYouMean(typed string, names []string) string {
	if name := similar(typed, names); name != "" {
		return "; did you mean " + name + "?"
	}
	return ""
}

// similar returns the name that is closest to what was typed, if they differ by no more than a third of its
// length. Otherwise it returns a name that begins with what was typed.
func similar(typed string, names []string) string {
	if name := Closest(typed, names, max(len(typed)/3, 1)); name != "" || len(typed) < 3 {
		return name
	}
	best := ""
	for _, name := range names {
		if strings.HasPrefix(strings.ToLower(name), strings.ToLower(typed)) && (best == "" || name < best) {
			best = name
		}
	}
	return best
}

// Closest returns the name that differs least from what was typed, by no more than most letters.
func Closest(typed string, names []string, most int) string {
	best, least := "", most+1
	for _, name := range names {
		d := distance(strings.ToLower(typed), strings.ToLower(name))
		if d < least || d == least && best != "" && name < best {
			best, least = name, d
		}
	}
	return best
}

// distance counts the letters that were left out, added, mistaken or swapped with their neighbour.
func distance(a, b string) int {
	s, t := []rune(a), []rune(b)
	before, last, row := make([]int, len(t)+1), make([]int, len(t)+1), make([]int, len(t)+1)
	for j := range last {
		last[j] = j
	}
	for i := range s {
		row[0] = i + 1
		for j := range t {
			cost := 1
			if s[i] == t[j] {
				cost = 0
			}
			row[j+1] = min(last[j+1]+1, row[j]+1, last[j]+cost)
			if i > 0 && j > 0 && s[i] == t[j-1] && s[i-1] == t[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(t)]
}
