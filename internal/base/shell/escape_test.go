package shell

import "testing"

func TestEscape(t *testing.T) {
	for _, row := range []struct{ text, escaped, cell string }{
		{"Grüße, 日本, שלום 👩\u200d🔬 \ufffd \\", "Grüße, 日本, שלום 👩\u200d🔬 \ufffd \\",
			"Grüße, 日本, שלום 👩\u200d🔬 \ufffd \\"},
		{"a\tb\r\n", "a\tb\\u000d\n", `a\tb\r\n`},
		{"\x1b[2J\x00\x7f", `\u001b[2J\u0000\u007f`, `\u001b[2J\u0000\u007f`},
		{"\u009b\x9b\u2028\u2066x", `\u009b\ufffd\u2028\u2066x`, `\u009b\ufffd\u2028\u2066x`},
	} {
		if got := string(Escape([]byte(row.text))); got != row.escaped {
			t.Errorf("Escape(%q) = %q, want %q", row.text, got, row.escaped)
		}
		if got := Cell(row.text); got != row.cell {
			t.Errorf("Cell(%q) = %q, want %q", row.text, got, row.cell)
		}
	}
}
