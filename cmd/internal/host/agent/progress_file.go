package agent

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	parse "muster/cmd/internal/parse/progress"
	"muster/cmd/internal/sys/userpath"
)

const (
	// onlyStamp makes Peek read no bytes of a file.
	onlyStamp = 0
	// linkTimeout is the time after which a file behind a link counts as unreadable.
	linkTimeout = 5 * time.Second
	// lastReadTimeout is how long an exit waits for the read of such a file.
	lastReadTimeout = time.Second
)

var (
	errUnchanged = errors.New("it has not changed")
	errHangs     = errors.New("its file system does not respond")
)

// fileWatch reads a progress file when it has changed. A link may lead to a file system that hangs,
// so a file behind a link is read in the background.
type fileWatch struct {
	stamp   machine.FileStamp // the file's stamp at the last read
	again   bool              // read it again: it may have changed within one tick of the clock that stamps files
	missing bool              // it did not exist last time

	reader  machine.Reader // nil until the file was behind a link
	pending *linkRead      // nil unless it was behind a link at the last poll
}

// linkRead is one call of a reader. Its results are set when done is closed.
type linkRead struct {
	began time.Time
	done  chan struct{}
	file  userpath.Written
	err   error
}

// readFile returns the report in the progress file, and the problem if any of it is unreadable. ok
// is false if the file is unchanged, missing or empty. Programs empty or remove the file before
// they write it.
func (r *run) readFile() (report parse.Report, problem string, ok bool) {
	p := &r.progress
	redactSecrets := func(text string) string { return rankenv.Redact(text, r.rank.Order.GetExec()) }
	file, err := r.fetchFile()
	if err == nil {
		report, err = parse.End(file.End, file.Size)
	}
	p.file.missing = errors.Is(err, fs.ErrNotExist)
	switch {
	case p.file.missing || err == errUnchanged:
		return report, "", false
	case err != nil:
		return report, fmt.Sprintf("%v (%s)", err, userpath.Describe(p.path, redactSecrets)), true
	case report.Unreadable != "":
		return report, describeLine(redactSecrets(report.Unreadable)), true
	}
	return report, "", report != parse.Report{}
}

// fetchFile returns the end of the progress file, or errUnchanged.
func (r *run) fetchFile() (userpath.Written, error) {
	p, w := &r.progress, &r.progress.file
	if p.path == "" {
		return userpath.Written{}, fs.ErrNotExist
	}
	file, err := p.machine.Peek(r.credential(), p.path, onlyStamp)
	if err == userpath.ErrElsewhere { // a link or a mount is in the way
		return r.followLink()
	}
	w.close() // the file needs no background reader
	isNew := file.Stamp != w.stamp
	needsRead := isNew || w.again
	if err != nil || !needsRead {
		return file, cmp.Or(err, errUnchanged)
	}
	w.stamp = file.Stamp
	w.again = isNew
	return p.machine.Peek(r.credential(), p.path, parse.Window)
}

// followLink returns the result of the read that an earlier call has begun, and begins the next.
func (r *run) followLink() (file userpath.Written, err error) {
	p, w := &r.progress, &r.progress.file
	err = errUnchanged
	if w.pending != nil {
		select {
		case <-w.pending.done:
			file, err = w.pending.file, w.pending.err
		default:
			if time.Since(w.pending.began) >= linkTimeout {
				err = errHangs
			}
			return file, err
		}
	}
	if p.ended {
		return file, err
	}
	if w.reader == nil {
		w.reader = p.machine.NewReader()
	}
	next := &linkRead{began: time.Now(), done: make(chan struct{})}
	reader := w.reader
	w.pending = next
	go func() {
		defer close(next.done)
		next.file, next.err = reader.Follow(r.credential(), p.path, parse.Window)
	}()
	return file, err
}

// close ends the reader, if there is one.
func (w *fileWatch) close() {
	if w.reader != nil {
		w.reader.Close()
	}
	w.reader, w.pending = nil, nil
}

// describeLine quotes the start of a line that has no known form, so that terminals show it as
// text. The line is empty if it may contain a secret.
func describeLine(line string) string {
	if line == "" {
		return "its last line has no known form"
	}
	const maxRunes = 48 // an escaped rune may take ten bytes
	if runes := []rune(line); len(runes) > maxRunes {
		line = string(runes[:maxRunes-1]) + "…"
	}
	return fmt.Sprintf("its last line is %q", line)
}

// credential returns the user of a program; nil = the agent's.
func (r *run) credential() *syscall.Credential {
	if r.user == nil {
		return nil
	}
	return &r.user.Credential
}
