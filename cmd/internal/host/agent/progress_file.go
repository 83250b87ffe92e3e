package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	parse "muster/cmd/internal/parse/progress"
	musterv1 "muster/proto/muster/v1"
)

// fileWatch reads a progress file when it has changed.
type fileWatch struct {
	stamp   machine.FileStamp // when it was read last
	again   bool              // read it again: it may have changed within one tick of the clock that stamps files
	missing bool              // it did not exist last time
}

// read returns the report in a file, and why that or a part of it cannot be read. ok is false if
// the file is unchanged, missing or empty. Programs empty or remove it before they write it.
func (w *fileWatch) read(
	m machine.Machine, path string, user *syscall.Credential, exec *musterv1.Exec,
) (report parse.Report, problem string, ok bool) {
	stamp, err := m.Stat(path, true)
	if w.missing = err != nil; w.missing {
		return report, "", false
	}
	isNew := stamp != w.stamp
	if !isNew && !w.again {
		return report, "", false
	}
	w.stamp, w.again = stamp, isNew
	file, size, err := m.Open(path, user)
	if err == nil {
		defer file.Close()
		report, err = parse.Read(file, size)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return report, "", false
	case err != nil:
		return report, err.Error(), true
	case report.Unreadable != "":
		return report, describeLine(rankenv.Redact(report.Unreadable, exec)), true
	}
	return report, "", report != parse.Report{}
}

// describeLine quotes the start of a line that has no known form, so that terminals show it as
// text. The line is empty if it may contain a secret.
func describeLine(line string) string {
	if line == "" {
		return "its last line has no known form"
	}
	const most = 48 // characters; one may take ten bytes as an escape
	if runes := []rune(line); len(runes) > most {
		line = string(runes[:most-1]) + "…"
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
