package inspect

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/system/webhook"
)

// execGrace is how long a command of `muster watch --exec` may take to end after it was asked to.
const execGrace = 5 * time.Second

// execEach runs a shell command for each event, one after the other. A command that fails is
// reported and does not end the watch.
func execEach(ctx context.Context, command string, events []*musterv1.Event, out, log io.Writer) error {
	for _, e := range events {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		text, err := webhook.JSON(e)
		if err != nil {
			return err
		}
		cmd := exec.CommandContext(ctx, "sh", "-c", command)
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.WaitDelay = execGrace
		cmd.Stdin = bytes.NewReader(append(text, '\n'))
		cmd.Stdout, cmd.Stderr = out, log
		cmd.Env = append(os.Environ(), eventVariables(e)...)
		if err := cmd.Run(); err != nil && ctx.Err() == nil {
			fmt.Fprintf(log, "muster: the command failed for event %d: %v\n", e.GetNumber(), err)
		}
	}
	return nil
}

// eventVariables describes an event to a command.
func eventVariables(e *musterv1.Event) []string {
	return []string{
		"MUSTER_EVENT=" + render.KindText(e.GetKind()),
		"MUSTER_NUMBER=" + strconv.FormatUint(e.GetNumber(), 10),
		"MUSTER_WORLD=" + e.GetWorld(),
		"MUSTER_JOB=" + e.GetJob(),
		"MUSTER_STATUS=" + render.EnumText(e.GetStatus(), "STATUS_"),
		"MUSTER_TEXT=" + render.EventText(e),
	}
}
