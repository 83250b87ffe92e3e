package render

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// Buffer collects output for people. Writing to it cannot fail.
type Buffer struct{ strings.Builder }

func (t *Buffer) Line(format string, args ...any) {
	fmt.Fprintf(t, format+"\n", args...)
}

// Table writes a header, whose words are the column names, and rows. Empty cells show as "-".
func (t *Buffer) Table(header string, rows [][]string) {
	t.columns(append([][]string{strings.Split(header, " ")}, rows...))
}

// aligned returns a writer that turns tabs into columns, two spaces apart.
func (t *Buffer) aligned() *tabwriter.Writer { return tabwriter.NewWriter(t, 0, 0, 2, ' ', 0) }

func (t *Buffer) columns(rows [][]string) {
	w := t.aligned()
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = OneLine(cell)
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	_ = w.Flush()
}

// Pairs writes one "name: value" per line, with the values aligned.
func (t *Buffer) Pairs(pairs ...[2]string) {
	w := t.aligned()
	for _, pair := range pairs {
		fmt.Fprintf(w, "%s:\t%s\n", pair[0], OneLine(pair[1]))
	}
	_ = w.Flush()
}

// Printer writes results, as JSON for programs or as text for people.
type Printer struct {
	Out  io.Writer
	JSON bool
}

// Message writes a message as JSON, or the text that write produces.
func (p Printer) Message(message proto.Message, write func(*Buffer)) error {
	if !p.JSON {
		return p.Text(write)
	}
	encoded, err := API{message}.MarshalJSON()
	if err != nil {
		return fmt.Errorf("print %s: %w", message.ProtoReflect().Descriptor().Name(), err)
	}
	return p.indented(encoded)
}

// API wraps a Protobuf message, so that encoding/json can encode it within a larger value.
type API struct{ Message proto.Message }

// MarshalJSON includes default values, so that a script finds rank 0 like any other rank.
func (a API) MarshalJSON() ([]byte, error) {
	return protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(a.Message)
}

// Value writes any Go value as JSON, or the text that write produces.
func (p Printer) Value(value any, write func(*Buffer)) error {
	if !p.JSON {
		return p.Text(write)
	}
	encoded, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("print %T: %w", value, err)
	}
	return p.indented(encoded)
}

// indented normalizes the white space of JSON, which protojson varies on purpose.
func (p Printer) indented(encoded []byte) error {
	var compact, pretty bytes.Buffer
	if err := json.Compact(&compact, encoded); err != nil {
		return err
	}
	if err := json.Indent(&pretty, compact.Bytes(), "", "  "); err != nil {
		return err
	}
	pretty.WriteByte('\n')
	_, err := p.Out.Write(pretty.Bytes())
	return err
}

func (p Printer) Text(write func(*Buffer)) error {
	t := &Buffer{}
	write(t)
	_, err := io.WriteString(p.Out, t.String())
	return err
}

func (p Printer) Line(format string, args ...any) error {
	return p.Text(func(t *Buffer) { t.Line(format, args...) })
}

// OneLine replaces control characters, so that text from elsewhere cannot break a table or a
// terminal. An empty text becomes "-".
func OneLine(text string) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
	if text == "" {
		return "-"
	}
	return text
}
