package keeper

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/userpath"
)

// A script must start as it was submitted, and still find its neighbours by `dirname "$0"` or by
// Python's imports. The first of these that applies decides what runs:
//
//	the file is as submitted              the file itself, so that even its name is the same
//	the user can write to its directory   a hidden copy beside it, which goes with the run
//	otherwise                             a copy among links to its neighbours, in Script.SpareDir

const (
	// A file is fresh for freshTime after an edit. A loop that edits and submits a script is about
	// to write it again, perhaps before the interpreter has read it. So a fresh file counts as
	// unchanged only if it stays so for settleTime.
	freshTime  = 3 * time.Second
	settleTime = time.Second
	settlePoll = 50 * time.Millisecond
	// removalTimeout is how long the end of a run waits for the removal of a copy.
	removalTimeout = time.Second
)

// isAsSubmitted reports whether the file at path has some content, and is not about to change.
func isAsSubmitted(files userpath.FS, path string, submitted []byte) (bool, error) {
	for began := time.Now(); ; time.Sleep(settlePoll) {
		var isSame, isFresh bool
		err := files.Read(path, func(file *os.File) {
			content, err := io.ReadAll(io.LimitReader(file, int64(len(submitted))+1))
			isSame = err == nil && bytes.Equal(content, submitted)
			if info, err := file.Stat(); err == nil {
				isFresh = time.Since(info.ModTime()).Abs() < freshTime
			}
		})
		if !isSame || !isFresh || time.Since(began) >= settleTime {
			return isSame, err
		}
	}
}

// pinScript returns the path that replaces Script.Word, which is empty if the file itself runs.
func (k *process) pinScript(files userpath.FS, s Spec) (word string, _ error) {
	path := exe.PathFrom(s.WorkingDirectory, s.Script.Word)
	isSame, readErr := isAsSubmitted(files, path, s.Script.Content)
	if isSame {
		return "", nil
	}
	dir, name := filepath.Split(s.Script.Word)
	// Python imports from the directory of a link's target, while a shell's $0 names the link.
	target := files.Resolve(path)
	isLink := readErr == nil && target != filepath.Join(files.Resolve(filepath.Dir(path)), name)
	if isLink && filepath.Ext(target) == ".py" {
		dir, name = filepath.Split(target)
	}
	word = fmt.Sprintf("%s.muster-%08x-%s", dir, rand.Uint32(), name)
	err := files.Create(exe.PathFrom(s.WorkingDirectory, word), s.Script.Content)
	switch {
	case err == nil:
		k.scriptCopy = exe.PathFrom(s.WorkingDirectory, word)
		return word, nil
	case readErr != nil && errors.Is(err, fs.ErrNotExist): // the start reports a missing directory
		return "", nil
	}
	if s.Script.SpareDir != "" {
		original := filepath.Join(files.Resolve(exe.PathFrom(s.WorkingDirectory, dir+".")), name)
		word, err = files.Mirror(filepath.Join(s.Script.SpareDir, "script"), original, s.Script.Content)
	}
	if err != nil {
		return "", fmt.Errorf("script %q has changed since it was submitted, and a copy cannot be made: %w; "+
			"'muster again' runs the present file", s.Script.Word, err)
	}
	return word, nil
}

// withScript returns a Spec whose command has another path in place of Script.Word.
func withScript(s Spec, word string) Spec {
	if s.Program == s.Script.Word {
		s.Program = word
	} else if i := slices.Index(s.Args, s.Script.Word); i >= 0 {
		s.Args = slices.Clone(s.Args)
		s.Args[i] = word
	}
	return s
}

// removeScriptCopy reports whether the file system of the copy hangs.
func (k *process) removeScriptCopy() (hangs bool) {
	if k.scriptCopy == "" {
		return false
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = userpath.As(k.spec.User, nil, func(files userpath.FS) { _ = files.Unlink(k.scriptCopy) })
	}()
	select {
	case <-done:
		return false
	case <-time.After(removalTimeout):
		return true
	}
}
