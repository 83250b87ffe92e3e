package webhook

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestMessage_KeepsTheFaultOfAGPUAmongItsEffects(t *testing.T) {
	t.Parallel()
	events := []*musterv1.Event{
		{Kind: musterv1.Event_KIND_GPU, Role: musterv1.Role_ROLE_HOST, Text: "host a has GPU 3 out: Xid 79"},
		{Kind: musterv1.Event_KIND_GPU, World: "train", Text: "GPU 3 of a has fallen off the bus (Xid 79)"},
		{Kind: musterv1.Event_KIND_IDLE, World: "shell", Text: "its GPUs have been idle for 30m0s"},
	}
	for range 2 * maxLines {
		events = append(events, &musterv1.Event{Kind: musterv1.Event_KIND_RESTARTED, World: "train"})
	}
	want := []string{events[0].Text, "train: " + events[1].Text, "shell: " + events[2].Text}
	require.Equal(t, want, strings.Split(message(events, 0), "\n")[:3])
}
