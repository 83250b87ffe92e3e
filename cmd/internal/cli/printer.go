package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// textBuffer collects output for people. Writing to it cannot fail.
type textBuffer struct{ strings.Builder }

func (t *textBuffer) line(format string, args ...any) {
	fmt.Fprintf(t, format+"\n", args...)
}

// table writes a header, whose words are the column names, and rows. Empty cells show as "-".
func (t *textBuffer) table(header string, rows [][]string) {
	w := tabwriter.NewWriter(t, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, strings.ReplaceAll(header, " ", "\t"))
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = oneLine(cell)
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	_ = w.Flush()
}

// pairs writes one "name: value" per line, with the values aligned.
func (t *textBuffer) pairs(pairs ...[2]string) {
	w := tabwriter.NewWriter(t, 0, 0, 2, ' ', 0)
	for _, pair := range pairs {
		fmt.Fprintf(w, "%s:\t%s\n", pair[0], oneLine(pair[1]))
	}
	_ = w.Flush()
}

// printer writes results, as JSON for programs or as text for people.
type printer struct {
	out  io.Writer
	json bool
}

// message writes a message as JSON, or the text that write produces.
func (p printer) message(message proto.Message, write func(*textBuffer)) error {
	if !p.json {
		return p.text(write)
	}
	// Default values are included, so that a script finds rank 0 like any other rank.
	encoded, err := protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(message)
	if err != nil {
		return fmt.Errorf("print %s: %w", message.ProtoReflect().Descriptor().Name(), err)
	}
	return p.indented(encoded)
}

// value is message for results that are not API messages.
func (p printer) value(value any, write func(*textBuffer)) error {
	if !p.json {
		return p.text(write)
	}
	encoded, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("print %T: %w", value, err)
	}
	return p.indented(encoded)
}

// indented normalizes the white space of JSON, which protojson varies on purpose.
func (p printer) indented(encoded []byte) error {
	var compact, pretty bytes.Buffer
	if err := json.Compact(&compact, encoded); err != nil {
		return err
	}
	if err := json.Indent(&pretty, compact.Bytes(), "", "  "); err != nil {
		return err
	}
	pretty.WriteByte('\n')
	_, err := p.out.Write(pretty.Bytes())
	return err
}

func (p printer) text(write func(*textBuffer)) error {
	t := &textBuffer{}
	write(t)
	_, err := io.WriteString(p.out, t.String())
	return err
}

func (p printer) line(format string, args ...any) error {
	return p.text(func(t *textBuffer) { t.line(format, args...) })
}

// oneLine replaces control characters, so that text from elsewhere cannot break a table or a
// terminal.
func oneLine(text string) string {
	text = strings.Map(func(r rune) rune {
		if r < ' ' || 0x7f <= r && r <= 0x9f {
			return ' '
		}
		return r
	}, text)
	if text == "" {
		return "-"
	}
	return text
}
