package webhook

import (
	"bytes"
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// JSON returns an event as one line of JSON: the fields of musterv1.Event, and the ranks in
// readable form as "rank_list".
func JSON(e *musterv1.Event) ([]byte, error) {
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(e)
	if err != nil {
		return nil, err
	}
	var line bytes.Buffer
	if err := json.Compact(&line, text); err != nil { // protojson varies its white space on purpose
		return nil, err
	}
	if len(e.GetRanks()) > 0 {
		line.Truncate(line.Len() - 1)
		fmt.Fprintf(&line, `,"rank_list":%q}`, Ranks(e))
	}
	return line.Bytes(), nil
}

// Ranks returns the ranks of an event. If the event omits some, it adds their total: "0, 2, …
// (150000 in all)".
func Ranks(e *musterv1.Event) string {
	text := id.FormatRuns(e.GetRanks())
	if e.GetMoreRanks() == 0 {
		return text
	}
	n := e.GetMoreRanks()
	for from, to := range id.Intervals(e.GetRanks()) {
		n += to - from
	}
	return fmt.Sprintf("%s (%d in all)", text, n)
}

// body returns the content of a post. A shortened one has only the outlines of its events.
func body(n *fsm.Notice, host string, shortened bool) ([]byte, error) {
	content := struct {
		Cluster   string            `json:"cluster"`
		World     string            `json:"world,omitempty"`
		Missing   uint64            `json:"missing,omitempty"`
		Shortened bool              `json:"shortened,omitempty"`
		Events    []json.RawMessage `json:"events"`
		chatKeys
	}{Cluster: n.Cluster, World: n.World, Missing: n.Skipped + n.Dropped, Shortened: shortened}
	var events []*musterv1.Event
	for _, e := range n.Events {
		if shortened {
			e = outline(e)
		}
		event, err := JSON(e)
		if err != nil {
			return nil, err
		}
		events, content.Events = append(events, e), append(content.Events, event)
	}
	text := message(events, content.Missing)
	if host == googleChat {
		return json.Marshal(map[string]string{"text": codeBlock(text)})
	}
	content.chatKeys = chatKeysOf(text, host)
	return json.Marshal(content)
}

// outline returns an event without the parts that can be long, or that a program has written.
func outline(e *musterv1.Event) *musterv1.Event {
	e = proto.CloneOf(e)
	e.Text = "(the receiver has refused the text)"
	if e.Exit != nil {
		e.Exit.Failure = ""
	}
	var more uint32
	e.Ranks, more = id.CutRuns(e.Ranks, maxOutlineRanks)
	e.MoreRanks += more
	return e
}

// maxOutlineRanks limits the packed ranks of an outline, in bytes.
const maxOutlineRanks = 32
