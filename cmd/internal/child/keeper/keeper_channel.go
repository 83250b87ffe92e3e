package keeper

import (
	"cmp"
	"encoding/json"
	"fmt"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper/output"
)

// maxWriteError bounds the text that a program can put into its Status, in bytes.
const maxWriteError = 256

// channel is the keeper's side of the socket in shared_channel.go.
type channel struct {
	own, theirs int
	served      chan struct{} // closed when all reports are read

	// These are valid once served is closed.
	endingFile      string
	stopIsExplained bool
	verdict         verdict
}

// verdict is what a batch node says about its own end: see Status.
type verdict struct{ cancelled, byCaller bool }

func newChannel() (*channel, error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|socketCloseOnExec, 0)
	if err != nil {
		return nil, machineError{fmt.Errorf("make a socket for the batch node: %w", err)}
	}
	return &channel{own: ends[0], theirs: ends[1], served: make(chan struct{})}, nil
}

// tell sends a packet, unless a frozen program has left hundreds unread. c may be nil. The caller
// holds process.mu, since closeChannel frees the descriptor.
func (c *channel) tell(packet []byte) {
	if c != nil {
		_, _ = unix.SendmsgN(c.own, packet, nil, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL)
	}
}

// tellStop gives the program the reason of the stop signal that follows.
func (c *channel) tellStop(reason string) {
	packet, _ := json.Marshal(struct{ Stop string }{reason}) // cannot fail
	c.tell(packet)
}

// serveChannel reads the reports of a program that has just started, until closeChannel.
func (k *process) serveChannel(c *channel) {
	defer close(c.served)
	_ = unix.Close(c.theirs)
	packet := make([]byte, MaxPacket)
	hasWriteError := false
	for {
		n, err := unix.Read(c.own, packet)
		// ECONNRESET comes once if the program has left notices unread. Its reports still follow.
		if err == unix.EINTR || err == unix.ECONNRESET {
			continue
		}
		if n <= 0 {
			return
		}
		var r Report
		_ = json.Unmarshal(packet[:n], &r) // a malformed report adds nothing
		c.endingFile = cmp.Or(c.endingFile, string(r.EndingFile))
		c.stopIsExplained = c.stopIsExplained || r.StopIsExplained
		c.verdict.cancelled = c.verdict.cancelled || r.Cancelled
		c.verdict.byCaller = c.verdict.byCaller || r.ByCaller
		if r.WriteError != "" && !hasWriteError {
			hasWriteError = true
			k.noteLogFileError(r.WriteError[:min(len(r.WriteError), maxWriteError)])
		}
	}
}

// closeChannel takes the last reports of a program that has ended. It then adds to the program's
// file what a killed program cannot write: the failure, or else why it was stopped. hangs is true
// if a thread may still wait for that file.
func (k *process) closeChannel(failure, whyEnded string) (_ verdict, hangs bool) {
	k.mu.Lock()
	c := k.channel
	k.channel = nil
	k.mu.Unlock()
	if c == nil {
		return verdict{}, false
	}
	_ = unix.Shutdown(c.own, unix.SHUT_RD) // a process that cannot be killed may hold the other end
	<-c.served
	_ = unix.Close(c.own)
	if c.stopIsExplained {
		whyEnded = ""
	}
	why := ForBatchScript(cmp.Or(failure, whyEnded))
	if c.endingFile != "" && why != "" {
		hangs = output.AppendEnding(outputOf(k.spec), c.endingFile, why, k.noteLogFileError)
	}
	return c.verdict, hangs
}
