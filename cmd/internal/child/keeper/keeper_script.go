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

// A script must run as it was submitted, and still find its neighbours by `dirname "$0"` or by
// Python's imports. The first of these that applies decides what runs:
//
//	the file is as submitted, and not fresh   the file itself, so that even its name is the same
//	the user can write to its directory       a hidden copy beside it, which goes with the run
//	the file is as submitted                  the file itself
//	otherwise                                 a copy among links to its neighbours, in Script.SpareDir

const (
	// A file is fresh for freshTime after an edit. A loop that edits and submits a script is about
	// to write it again, perhaps before the interpreter has read it.
	freshTime = 3 * time.Second
	// removalTimeout is how long the end of a run waits for the removal of a copy.
	removalTimeout = time.Second
)

// pinScript returns the path that replaces Script.Word, which is empty if the file itself runs.
func (k *process) pinScript(files userpath.FS, s Spec) (word string, _ error) {
	path := exe.PathFrom(s.WorkingDirectory, s.Script.Word)
	var isSame, isFresh bool
	readErr := files.Read(path, func(file *os.File) {
		content, err := io.ReadAll(io.LimitReader(file, int64(len(s.Script.Content))+1))
		isSame = err == nil && bytes.Equal(content, s.Script.Content)
		if info, err := file.Stat(); err == nil {
			isFresh = time.Since(info.ModTime()).Abs() < freshTime
		}
	})
	// A parked process can only become a rank that runs the file itself.
	if isSame && (!isFresh || s.Standby != nil) {
		return "", nil
	}
	dir, name := filepath.Split(s.Script.Word)
	target := files.Resolve(path)
	if isLink := readErr == nil && target != filepath.Join(files.Resolve(filepath.Dir(path)), name); isLink {
		dir, name = filepath.Split(target) // Python imports from the directory of the target
	}
	word = fmt.Sprintf("%s.muster-%08x-%s", dir, rand.Uint32(), name)
	err := files.Create(exe.PathFrom(s.WorkingDirectory, word), s.Script.Content)
	switch {
	case err == nil:
		k.scriptCopy = exe.PathFrom(s.WorkingDirectory, word)
		return word, nil
	case isSame || (readErr != nil && errors.Is(err, fs.ErrNotExist)): // the start reports a missing directory
		return "", nil
	}
	mirror := filepath.Join(s.Script.SpareDir, "script")
	if s.Script.SpareDir != "" {
		err = files.Mirror(mirror, exe.PathFrom(s.WorkingDirectory, dir+"."), name, s.Script.Content)
	}
	if err != nil {
		return "", fmt.Errorf("script %q has changed since it was submitted, and a copy cannot be made: %w; "+
			"'muster again' runs the present file", s.Script.Word, err)
	}
	return filepath.Join(mirror, name), nil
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
