package webhook

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

func failed(text string) *musterv1.Event {
	return &musterv1.Event{Kind: musterv1.Event_KIND_WORLD_STATUS, World: "train", Status: musterv1.Status_STATUS_FAILED, Text: text}
}

func keysFor(t *testing.T, host string, events ...*musterv1.Event) (keys map[string]any) {
	content, err := body(&fsm.Notice{Cluster: "c", Dropped: 1 << 60, Events: events}, host, false)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(content, &keys))
	return keys
}

func TestMessage(t *testing.T) {
	started := &musterv1.Event{Kind: musterv1.Event_KIND_STARTED, World: "train", Ranks: id.AppendRuns(nil, []uint32{0, 1, 2}), Text: "on b"}
	expired := &musterv1.Event{Kind: musterv1.Event_KIND_PROC_EXPIRED, World: "train", Ranks: id.AppendRuns(nil, []uint32{2})}
	require.Equal(t, "train: ranks 0-2 started: on b", message([]*musterv1.Event{started}, 0))
	require.Equal(t, "train: rank 2 expired\ntrain: Failed: out of memory",
		message([]*musterv1.Event{started, expired, failed("\x1b[31mout of\nmemory\x1b[0m")}, 0))
	require.Equal(t, "train: Failed\n"+strings.Repeat("train: rank 2 expired\n", 9)+"(and 41 more)",
		message(append([]*musterv1.Event{failed("")}, slices.Repeat([]*musterv1.Event{expired}, 50)...), 0))
}

// Any text gives a message that chats accept, and show as text.
func FuzzBody_TextStaysText(f *testing.F) {
	for _, text := range []string{
		"", "@everyone <!channel> <@U1> <users/all>", "``` *bold*\n```", "[a](https://a.test) <http://a.test|a> www.a.test",
		strings.Repeat("<", 1024), strings.Repeat("&", 1024), strings.Repeat("😀", 256), strings.Repeat("x", 160),
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		keys := keysFor(t, "a.test", slices.Repeat([]*musterv1.Event{failed(strings.ToValidUTF8(text, "?"))}, 12)...)
		for _, key := range []string{"text", "content"} {
			said := keys[key].(string)
			require.LessOrEqual(t, len(utf16.Encode([]rune(said))), 2000)
			require.Regexp(t, "^```\n[^`]*train: Failed[^`]*\n```$", said)
			require.NotRegexp(t, `[@<][^\x{200b}]|://|\.\pL\pL`, said)
		}
		require.NotRegexp(t, `[<>]`, keys["text"])
		require.Equal(t, map[string]any{"parse": []any{}}, keys["allowed_mentions"])
	})
}

func TestBody_KeysOfEachChat(t *testing.T) {
	names := func(host string) string {
		return strings.Join(slices.Sorted(maps.Keys(keysFor(t, host, failed("")))), " ")
	}
	require.Equal(t, "allowed_mentions cluster content events missing text", names("hooks.slack.com"))
	require.Equal(t, "text", names("chat.googleapis.com"))
	require.Equal(t, "allowed_mentions attachments cluster content events missing text type", names("x.environment.api.powerplatform.com"))
	card, err := json.Marshal(chatKeysOf("train: Live", "x.logic.azure.com").Attachments)
	require.NoError(t, err)
	require.JSONEq(t, `[{"contentType": "application/vnd.microsoft.card.adaptive", "content": {"type": "AdaptiveCard", "version": "1.2",
		"body": [{"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": "train: Live"}]}]}}]`, string(card))
}
