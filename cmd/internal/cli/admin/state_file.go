package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	"muster/cmd/internal/sys/atomicfile"
)

// SaveState calls save with standard output if name is "-". Otherwise it saves to that path and
// prints the size.
func SaveState(ctx context.Context, c *base.Globals, cmd *cobra.Command, name string, save func(io.Writer) (int64, error)) error {
	if name == "-" {
		size, err := save(cmd.OutOrStdout())
		warnIfUnrestorable(cmd.ErrOrStderr(), size)
		return err
	}
	size, err := saveFile(ctx, name, save)
	if err != nil {
		return err
	}
	warnIfUnrestorable(cmd.ErrOrStderr(), size)
	return c.Printer(cmd).Value(map[string]any{"file": name, "bytes": size}, func(t *render.Buffer) {
		t.Line("Saved %d bytes to %s.", size, name)
	})
}

// saveFile writes a state file to a path and returns its size. A regular file is created or
// replaced atomically, after all data is on the disk. Symbolic links are followed and kept. Pipes
// and devices are written to directly.
func saveFile(ctx context.Context, name string, save func(io.Writer) (int64, error)) (size int64, err error) {
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && info.Mode().IsRegular():
		return replaceFile(name, save)
	case err != nil:
		return 0, err
	}
	return writeInto(ctx, name, save)
}

// writeInto writes to an existing pipe or device. A pipe may block forever, so the end of ctx
// interrupts it.
func writeInto(ctx context.Context, name string, save func(io.Writer) (int64, error)) (size int64, err error) {
	type result struct {
		file *os.File
		err  error
	}
	opened := make(chan result, 1)
	go func() {
		file, err := os.OpenFile(name, os.O_WRONLY, 0)
		opened <- result{file, err}
	}()
	var file *os.File
	select {
	case r := <-opened:
		if r.err != nil {
			return 0, r.err
		}
		file = r.file
	case <-ctx.Done():
		return 0, fmt.Errorf("open %s: no process reads from it: %w", name, context.Cause(ctx))
	}
	stop := context.AfterFunc(ctx, func() { _ = file.Close() })
	size, err = save(file)
	if stop() { // Otherwise the end of ctx closes the file.
		err = errors.Join(err, file.Close())
	}
	return size, err
}

// replaceFile writes a temporary file next to the target and renames it once it is complete.
func replaceFile(name string, save func(io.Writer) (int64, error)) (size int64, err error) {
	file, target, err := createBeside(name)
	if err != nil {
		if pathErr := new(os.PathError); errors.As(err, &pathErr) {
			pathErr.Op, pathErr.Path = "open", name // Report the user's path, not the temporary file.
		}
		return 0, err
	}
	defer file.Discard()
	size, err = save(file)
	if err != nil {
		return 0, err
	}
	return size, file.Commit(target)
}

// createBeside creates a temporary file in the directory of target, the path that name refers to
// after all symbolic links. The last link may dangle.
func createBeside(name string) (file atomicfile.File, target string, err error) {
	target = name
	for {
		dir, base := filepath.Split(target)
		dir, err = filepath.EvalSymlinks(dir)
		if err != nil {
			return file, "", err
		}
		target = filepath.Join(dir, base)
		link, err := os.Readlink(target)
		if err != nil { // not a link
			file, err := atomicfile.Beside(target)
			return file, target, err
		}
		target = link
		if !filepath.IsAbs(link) {
			target = dir + string(filepath.Separator) + link // not cleaned: ".." may follow another link
		}
	}
}
