package cli

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"github.com/klauspost/compress/zstd"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/cli/eventline"
	"github.com/quorate/quorate/quoratetest"
)

func utf16Text(order binary.AppendByteOrder, mark bool, text string) string {
	var raw []byte
	if mark {
		raw = order.AppendUint16(raw, 0xfeff)
	}
	for _, unit := range utf16.Encode([]rune(text)) {
		raw = order.AppendUint16(raw, unit)
	}
	return string(raw)
}

func packed(t *testing.T, pack func(io.Writer) io.WriteCloser, text string) string {
	var b bytes.Buffer
	w := pack(&b)
	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func gzipped(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) }

func zstandard(w io.Writer) io.WriteCloser {
	enc, _ := zstd.NewWriter(w)
	return enc
}

// TestFilesOfPeople: events are read from files in the forms in which common programs save them, or the error
// says what is wrong and where.
func TestFilesOfPeople(t *testing.T) {
	const a, b = `{"stream":"s","type":"Añ😀","id":"a"}`, `{"stream":"s","type":"B","id":"b","data":{"x":[1,"}\"{"]}}`
	two := a + "\n" + b + "\n"
	broken := errors.New("the disk is gone")
	for _, row := range []struct {
		name string
		in   string
		want string // line and id of each event
		says string // part of the error that follows those events
	}{
		{"a line each", two, "1a 2b", ""},
		{"no line end behind the last", a + "\n" + b, "1a 2b", ""},
		{"empty lines", "\n" + a + "\n\n  \n" + b + "\n\n", "2a 5b", ""},
		{"Notepad", "\xef\xbb\xbf" + a + "\r\n" + b + "\r\n", "1a 2b", ""},
		{"two files of Notepad, one behind the other",
			"\xef\xbb\xbf" + a + "\r\n\xef\xbb\xbf" + b + "\r\n", "1a 2b", ""},
		{"carriage returns only", a + "\r" + b + "\r", "1a 2b", ""},
		{"Windows PowerShell", utf16Text(binary.LittleEndian, true, two), "1a 2b", ""},
		{"UTF-16, big-endian", utf16Text(binary.BigEndian, true, two), "1a 2b", ""},
		{"UTF-16 without a mark", utf16Text(binary.LittleEndian, false, two), "1a 2b", ""},
		{"UTF-16, big-endian, without a mark", utf16Text(binary.BigEndian, false, two), "1a 2b", ""},
		{"an array", "[" + a + ",\n " + b + "]\n", "1a 2b", ""},
		{"an array, pretty",
			"[\n  {\n    \"stream\": \"s\",\n    \"type\": \"T\",\n    \"id\": \"a\"\n  },\n  " + b + "\n]",
			"2a 7b", ""},
		{"an empty array", "[]", "", ""},
		{"jq --seq", "\x1e" + a + "\n\x1e" + b + "\n", "1a 2b", ""},
		{"gzip", packed(t, gzipped, two), "1a 2b", ""},
		{"two gzip files, one behind the other", packed(t, gzipped, a+"\n") + packed(t, gzipped, b+"\n"), "1a 2b", ""},
		{"zstd", packed(t, zstandard, two), "1a 2b", ""},
		{"gzip of UTF-16", packed(t, gzipped, utf16Text(binary.LittleEndian, true, two)), "1a 2b", ""},
		{"Ctrl-Z at the end", two + "\x1a", "1a 2b", ""},
		{"zeros at the end", two + strings.Repeat("\x00", 5000), "1a 2b", ""},
		{"nothing", "", "", ""},
		{"nothing but a mark", "\xef\xbb\xbf", "", ""},

		{"zeros in the middle", a + "\n\x00\x00\x00" + b, "1a", "zero bytes or Ctrl-Z in the middle of the text"},
		{"an array that is cut off", "[" + a + ",\n", "1a", "ends within an array"},
		{"an object that is cut off", a + "\n" + b[:30], "1a", "this is not valid JSON: it ends too early"},
		{"a bracket that is missing", a + "\n" + `{"stream":"s","data":{"x":1}` + "\n" + b, "1a",
			`line 3, character 1, at "{\"stream\":\"s\",\"type\":\"B`},
		{"a quotation mark that is missing", a + "\n" + `{"stream":"s,"type":"T"}` + "\n" + b,
			"1a", "line 2, character 15"},
		{"a text that is not closed", a + "\n" + `{"stream":"s","type":"T}` + "\n" + b, "1a", "a text is not closed"},
		{"Python's repr", `{'stream': 's', 'type': 'T'}`, "", "not in single ones"},
		{"Latin-1", a + "\n{\"stream\":\"s\",\"type\":\"J\xfcrg\"}\n", "1a", "byte 0xfc is not UTF-8"},
		{"CSV", "stream,type,data\ns,A,1\n", "", `there is "stream,type,data" where an event should begin`},
		{"CSV of JSON", `"{""stream"":""s""}"`, "", "CSV and other tables are not read"},
		{"a number", a + "\n17\n", "1a", `there is "17"`},
		{"a workbook", "PK\x03\x04\x14\x00\x06\x00", "", "a workbook of Excel"},
		{"a backup", "QUORATE-BACKUP {}\n", "", "quorate restore reads it"},
		{"gzip that is cut off", packed(t, gzipped, two)[:60], "1a", "the gzip file is cut off"},
		{"UTF-16 that is cut off", utf16Text(binary.LittleEndian, true, a+"\n") + "{", "1a", "cut off"},
		{"too much for an event", a + "\n" + `{"data":"` + strings.Repeat("x", maxObject) + `"}`,
			"1a", "an object has more than"},
		{"a number as id", `{"stream":"s","type":"T","id":17}`, "", `field "id" cannot be a JSON number`},
		{"another store's export", `{"eventId":"1","eventType":"T","streamId":"s"}`, "",
			`unknown field "eventId"; an event has stream, type`},
		{"the answer of a read", `{"type":"io.quorate.v1.read_response","store":"a","events":[{"stream":"s"}]}`,
			"", "jq -c '.events[]'"},
		{"no stream", `{"type":"T"}`, "", "stream"},
		{"no time", `{"stream":"s","type":"T","time":1420167845}`, "", "RFC 3339"},
	} {
		t.Run(row.name, func(t *testing.T) {
			for _, in := range []io.Reader{strings.NewReader(row.in), iotest.OneByteReader(strings.NewReader(row.in))} {
				var got []string
				err := eachObject(in, func(line int, raw []byte) error {
					e, err := eventline.Read(line, raw, eventline.Options{})
					if err == nil {
						err = checkEvent(&e)
					}
					if err == nil {
						got = append(got, fmt.Sprint(line, e.ID))
					}
					return err
				})
				if strings.Join(got, " ") != row.want || (err == nil) != (row.says == "") ||
					err != nil && !strings.Contains(err.Error(), row.says) {
					t.Errorf("got %q and %v, want %q and %q", got, err, row.want, row.says)
				}
				if err != nil && strings.Contains(err.Error(), "events[0]") {
					t.Errorf("%v", err)
				}
			}
		})
	}
	err := eachObject(io.MultiReader(strings.NewReader(a+"\n"+b[:20]),
		iotest.ErrReader(broken)), func(line int, _ []byte) error {
		if line > 1 {
			t.Error("half an object was taken")
		}
		return nil
	})
	if !errors.Is(err, broken) || !strings.Contains(err.Error(), "line 2") {
		t.Errorf("cut off by an error: %v", err)
	}
}

// Any file is either read to its end or refused. Text between objects is never dropped silently.
func FuzzEachObject(f *testing.F) {
	for _, s := range []string{
		"{}\n{}", "[{},{}]", "\xff\xfe{\x00}\x00", "\x1f\x8b", "{\"a\":\"\\\"}",
		"\xef\xbb\xbf{}\r\r\n\x1a", "[[{}]]", "{]{}",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		last, taken := 1, 0
		err := eachObject(bytes.NewReader(raw), func(line int, raw []byte) error {
			if line < last || len(raw) == 0 || raw[0] != '{' {
				t.Fatalf("line %d behind %d: %q", line, last, raw)
			}
			last, taken = line, taken+len(raw)
			return nil
		})
		rest := bytes.Trim(raw, " \t\r\n,[]\x00\x1a\x1e\xef\xbb\xbf\xff\xfe")
		if err == nil && taken == 0 && len(rest) > 0 && shell.PackerOf(raw) == "" {
			t.Fatalf("%q was taken for nothing", raw)
		}
	})
}

func TestCounts(t *testing.T) {
	for want, got := range map[string]string{
		"0 events": english.Count(0, "event"), "1 event": english.Count(1, "event"),
		"2 events are": english.Are(2, "event"), "1 stream is": english.Are(1, "stream"),
		"1 event was": english.Were(1, "event"), "3 keys were": english.Were(uint64(3), "key"),
		"": english.Already(0, 3), ", which was there already": english.Already(1, 1),
		", 1 of them was there already": english.Already(1, 3), ", 2 of them were there already": english.Already(2, 2),
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// TestImportWithoutTimes: --no-times also accepts files whose times cannot be parsed.
func TestImportWithoutTimes(t *testing.T) {
	const line = `{"position":1,"stream":"s","type":"T","time":"yesterday","data":1}`
	if _, err := eventline.Read(1, []byte(line), eventline.Options{}); err == nil {
		t.Error("yesterday is a time")
	}
	if e, err := eventline.Read(1, []byte(line), eventline.Options{NoTimes: true}); err != nil || e.Time != nil ||
		e.Stream != "s" || string(e.Data) != "1" {
		t.Errorf("%+v, %v", e, err)
	}
}

// A failed import advises simply running it again only if that writes nothing twice.
func TestAdviceAfterAFailedImport(t *testing.T) {
	c := quoratetest.StartCluster(t, 1, quoratetest.WithStores("named", "unnamed"))
	for store, row := range map[string]struct {
		unnamedLine int
		want        string
	}{
		"named": {1200, "1000 events imported so far; import again to resume"},
		"unnamed": {7, "1000 events imported so far; " +
			"1 without an id would be written twice, so remove the first 1000 from the input"},
	} {
		var input, errs bytes.Buffer
		for line := 1; line < 1500; line++ {
			if line == row.unnamedLine {
				fmt.Fprintln(&input, `{"stream":"s","type":"T"}`)
			} else {
				fmt.Fprintf(&input, `{"stream":"s","type":"T","id":"%d"}`+"\n", line)
			}
		}
		fmt.Fprintln(&input, `{"stream":"s","typ":"T"}`)
		code := run(&env{ctx: t.Context(), stdin: &input, stdout: io.Discard, stderr: &errs},
			[]string{"import", store, "--server", c.URL()})
		if code != exitRefused || !strings.Contains(errs.String(), row.want) {
			t.Errorf("%s: exit code %d, %s", store, code, &errs)
		}
	}
}

// Lines that were under way when an import ended may be in the store, so the advice must cover them.
func TestAdviceAfterAnUnknownOutcome(t *testing.T) {
	for _, row := range []struct {
		imported, unnamed int
		named             bool // the advice names the lines that were in flight
		want              string
	}{
		{0, 0, false, "; before you import again, remove those of these lines that were written from the input)"},
		{4000, 0, false, "; before you import again, remove those of these lines that were written from the input)"},
		{4000, 1, false, "remove the first 4000 events and those of these lines that were written from the input)"},
		{4000, 1, true, "remove the first 4000 from the input"},
		{4000, 0, true, "import again to resume"},
	} {
		im := &ingest{
			Importer: &client.Importer{Events: row.imported},
			counted:  row.imported,
			unnamed:  row.unnamed,
			waiting:  []textLine{{4001, true}, {4002, row.named}},
		}
		err := im.forgetAppended(client.ErrOutcomeUnknown)
		var said strings.Builder
		report(&said, remarkf(err, "%s", im.howToResume(err)))
		if got := said.String(); !strings.HasPrefix(got, "outcome_unknown: ") || !strings.Contains(got, row.want) ||
			strings.Contains(got, "same event ids") != row.named {
			t.Errorf("%+v: %s", row, got)
		}
	}
}

func TestImportNamesTheLineOfAConflict(t *testing.T) {
	c := quoratetest.StartCluster(t, 1, quoratetest.WithStores("shop"))
	var input, errs bytes.Buffer
	for line := 1; line <= 100; line++ {
		fmt.Fprintf(&input, `{"stream":"s","type":"T","id":"%d"}`+"\n", line)
	}
	for want, in := range []io.Reader{
		exitDone: strings.NewReader(`{"stream":"other","type":"T","id":"37"}`), exitRefused: &input,
	} {
		if code := run(&env{ctx: t.Context(), stdin: in, stdout: io.Discard, stderr: &errs},
			[]string{"import", "shop", "--server", c.URL()}); code != want {
			t.Fatalf("exit code %d, %s", code, &errs)
		}
	}
	if !strings.Contains(errs.String(), "(line 37; 36 events imported so far") {
		t.Error(&errs)
	}
}
