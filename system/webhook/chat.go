package webhook

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf16"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxMessage limits the lines about events, in UTF-16 units after escaping. With the notes and the
	// code block, that stays below the 2,000 characters of Discord, the lowest limit of all chats.
	maxMessage = 1800
	// maxLines limits the events in a message, and maxLine the characters of each. Escaping makes at
	// most five units of a character, so the first line always fits.
	maxLines, maxLine = 10, 350

	// googleChat refuses a body with keys that it does not know.
	googleChat = "chat.googleapis.com"
)

// chatKeys are the keys of a body that chats display. Each chat ignores those of the others.
type chatKeys struct {
	Text            string `json:"text"`    // Slack and Mattermost
	Content         string `json:"content"` // Discord
	AllowedMentions any    `json:"allowed_mentions"`
	// The workflows of Teams. Slack has another meaning for attachments, so only they get these.
	Type        string `json:"type,omitempty"`
	Attachments []any  `json:"attachments,omitempty"`
}

type object = map[string]any

var slackEscapes = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

func chatKeysOf(message, host string) chatKeys {
	block := codeBlock(message)
	keys := chatKeys{Text: slackEscapes.Replace(block), Content: block, AllowedMentions: object{"parse": []string{}}}
	if !strings.HasSuffix(host, ".api.powerplatform.com") && !strings.HasSuffix(host, ".logic.azure.com") {
		return keys
	}
	var lines []object
	for line := range strings.SplitSeq(message, "\n") { // unlike a TextBlock, a TextRun has no Markdown
		lines = append(lines, object{"type": "RichTextBlock", "inlines": []object{{"type": "TextRun", "text": line}}})
	}
	keys.Type, keys.Attachments = "message", []any{object{
		"contentType": "application/vnd.microsoft.card.adaptive",
		"content":     object{"type": "AdaptiveCard", "version": "1.2", "body": lines},
	}}
	return keys
}

// codeBlock switches off the markup of a message, in the one way that all chats share.
func codeBlock(message string) string { return "```\n" + message + "\n```" }

// message describes events for people, with one line each. It leaves out routine events unless
// there are no others. If the rest does not fit, it prefers the greatest weight, then the latest.
func message(events []*musterv1.Event, missing uint64) string {
	if rest := slices.DeleteFunc(slices.Clone(events), func(e *musterv1.Event) bool { return weight(e) == routine }); len(rest) > 0 {
		events = rest
	}
	order := make([]int, len(events))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int {
		return cmp.Or(cmp.Compare(weight(events[b]), weight(events[a])), cmp.Compare(b, a))
	})
	chosen, units := map[int]string{}, 0
	for _, i := range order[:min(len(order), maxLines)] {
		line := inert(describe(events[i]))
		if units += len(utf16.Encode([]rune(slackEscapes.Replace(line)))) + 1; units > maxMessage {
			break
		}
		chosen[i] = line
	}
	var lines []string
	if missing > 0 {
		lines = append(lines, fmt.Sprintf("(earlier events that are missing: %d)", missing))
	}
	for _, i := range slices.Sorted(maps.Keys(chosen)) {
		lines = append(lines, chosen[i])
	}
	if more := len(events) - len(chosen); more > 0 {
		lines = append(lines, fmt.Sprintf("(and %d more)", more))
	}
	return strings.Join(lines, "\n")
}

// Weights of events for a reader.
const (
	routine = iota
	notable
	ofGPUs // the many events that follow a fault must not displace it
	worldEnd
)

func weight(e *musterv1.Event) int {
	switch e.Status {
	case musterv1.Status_STATUS_COMPLETED, musterv1.Status_STATUS_FAILED, musterv1.Status_STATUS_STOPPED:
		return worldEnd
	case musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_STOPPING:
		return routine
	}
	switch e.Kind {
	case musterv1.Event_KIND_ASSIGNED, musterv1.Event_KIND_STARTED, musterv1.Event_KIND_PROC_JOINED, musterv1.Event_KIND_STOP_BEGUN,
		musterv1.Event_KIND_STOP_DONE, musterv1.Event_KIND_WORLD_DROPPED:
		return routine
	case musterv1.Event_KIND_GPU, musterv1.Event_KIND_IDLE:
		return ofGPUs
	case musterv1.Event_KIND_ENDED:
		if e.Health != musterv1.Health_HEALTH_FAILED {
			return routine
		}
	}
	return notable
}

// describe returns, for example: train: ranks 0-7 started: on node-b.
func describe(e *musterv1.Event) string {
	what := strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(e.Kind.String(), "KIND_"), "_", " "))
	what = strings.TrimPrefix(strings.TrimPrefix(what, "proc "), "world ")
	switch ranks := Ranks(e); {
	case e.Role == musterv1.Role_ROLE_HOST || e.Kind == musterv1.Event_KIND_WORLD_DROPPED:
		return e.Text // it names its subject
	case weight(e) == ofGPUs:
		what = ""
	case e.Kind == musterv1.Event_KIND_WORLD_STATUS:
		what = fsm.StatusName(e.Status)
	case strings.ContainsAny(ranks, "-,"):
		what = "ranks " + truncate(ranks, 60) + " " + what
	case ranks != "":
		what = "rank " + ranks + " " + what
	}
	return strings.Join(slices.DeleteFunc([]string{e.World, what, e.Text}, func(part string) bool { return part == "" }), ": ")
}

func truncate(text string, limit int) string {
	if runes := []rune(text); len(runes) > limit {
		return string(runes[:limit-1]) + "…"
	}
	return text
}

var (
	// colours are the escape sequences by which programs colour their output.
	colours = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\x1b\[[0-9;]*[a-zA-Z]`) })
	// trigger matches the beginning of a mention, of a URL, or of the last label of a domain. Slack
	// makes links of those even in a code block.
	trigger = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`[@<]|://|\.\pL\pL`) })
)

// inert returns a text as one short line that cannot leave its code block, mention somebody or
// become a link. A space of zero width breaks up what would.
func inert(text string) string {
	text = strings.Map(func(r rune) rune {
		switch {
		case r == '`':
			return '\''
		case !unicode.IsPrint(r):
			return ' '
		}
		return r
	}, truncate(colours().ReplaceAllString(text, ""), maxLine))
	return trigger().ReplaceAllStringFunc(text, func(found string) string { return found[:1] + "\u200b" + found[1:] })
}
