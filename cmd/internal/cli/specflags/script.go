package specflags

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/slurm"
	"muster/transport/input"
)

// scriptPatience is how long submit waits for the file of a program.
const scriptPatience = 3 * time.Second

var (
	// interpreters run scripts without a #! line. Those with other endings get sh.
	interpreters = map[string]string{".py": "python3", ".bash": "bash", ".R": "Rscript", ".jl": "julia", ".pl": "perl", ".sh": "sh"}
	shellName    = regexp.MustCompile(`(^|[/ ])(ba|da|k|z|t?c)?sh( |$)`)
)

// TakeScript returns the command for arguments that begin with a file and have no -- before it.
// It names the file so that the program finds it from its own directory.
func (f *Submit) TakeScript(cmd *cobra.Command, args []string) ([]string, error) {
	isFile := func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Mode().IsRegular()
	}
	name, startsInCopy := args[0], f.Upload != "" && f.world.program.cwd == ""
	if startsInCopy && !isFile(name) {
		name = input.Join(f.Upload, name)
	}
	switch {
	case !isFile(name):
		return nil, parse.Usagef("%.200q is no file: give a script, or give the program after --, such as: "+
			"muster submit --procs 2 -- python3 train.py; --name names the job", args[0])
	case slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(name)):
		return nil, parse.Usagef("%.200q is no script: give a job file with -f", name)
	}
	path, err := input.Abs(name)
	start, _ := input.Abs(cmp.Or(f.world.program.cwd, f.Upload, filepath.Dir(f.file)))
	if below, _ := filepath.Rel(start, path); filepath.IsLocal(below) {
		path = "./" + below
	} else if startsInCopy {
		parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("%.200q lies outside of --upload, so the hosts must have it", name))
	}
	_ = cmd.Flags().Parse([]string{"--"}) // a program follows
	return append([]string{path}, args[1:]...), err
}

// runnable finds the faults of a script that a host would find only after the wait in the queue.
// It puts the interpreter before a script that the kernel would not run.
func (f *Submit) runnable(log io.Writer, command []string) ([]string, error) {
	name, hasShell := command[0], len(command) > 1 && shellName.MatchString(command[0]) && !strings.HasPrefix(command[1], "-")
	if hasShell {
		name = command[1]
	}
	inPath, interpreter := !hasShell && !strings.Contains(name, "/"), interpreters[filepath.Ext(name)]
	if inPath && interpreter == "" {
		return command, nil
	}
	path := name
	if !filepath.IsAbs(name) {
		path = cmp.Or(f.world.program.cwd, f.Upload) + "/" + name
	}
	head, mayRun, found := readProgram(log, path)
	head, hasMark := strings.CutPrefix(head, "\ufeff")
	line, _, _ := strings.Cut(head, "\n")
	line, _, hasCR := strings.Cut(line, "\r")
	prefix := []string{cmp.Or(interpreter, "sh")}
	line, isNamed := strings.CutPrefix(line, "#!")
	if words := strings.Fields(line); isNamed && len(words) > 0 { // the kernel passes the rest of the line as one argument
		prefix = []string{words[0], strings.TrimSpace(strings.TrimSpace(line)[len(words[0]):])}[:min(len(words), 2)]
	}
	forShell := slices.ContainsFunc(prefix, shellName.MatchString)
	const crlf = "the lines of %.200q end with CR LF or CR, which a shell misreads: save it with LF alone, for example with dos2unix"
	switch {
	case !found:
		return command, nil
	case inPath:
		parse.Warn(log, fmt.Sprintf("hosts search PATH for %.200q; for the file in the job's directory, put ./ before it", name))
	case strings.HasPrefix(head, "\xff\xfe") || strings.HasPrefix(head, "\xfe\xff"):
		return nil, parse.Usagef("%.200q cannot be run: it is in UTF-16; save it as UTF-8", name)
	case !isNamed && strings.Contains(head, "\x00"):
		if !mayRun && !hasShell {
			parse.Warn(log, fmt.Sprintf("%.200q is neither a script nor executable; run chmod +x on it before the job starts", name))
		}
	case hasShell && hasCR:
		parse.Warn(log, fmt.Sprintf(crlf, name))
	case forShell && hasCR:
		return nil, parse.Usagef(crlf, name)
	case !hasShell && (!mayRun || !forShell && (hasCR || hasMark || !isNamed)):
		command = append(prefix, command...)
	}
	if forShell && !hasCR && strings.Contains(head, "\r\n") && !strings.Contains(head, "\x00") {
		parse.Warn(log, fmt.Sprintf(crlf, name))
	}
	if head == "" {
		parse.Warn(log, fmt.Sprintf("%.200q is empty", name))
	}
	noteDirectives(log, name, head)
	return command, nil
}

// readProgram returns the start of a regular file. A child reads it, since a dead mount would keep
// this process from exiting, although only the hosts need the file.
func readProgram(log io.Writer, path string) (head string, mayRun, found bool) {
	ctx, cancel := context.WithTimeout(context.Background(), scriptPatience)
	defer cancel()
	child := exec.CommandContext(ctx, "/bin/sh", "-c", `test -f "$1" || exit; test -x "$1"; echo $?; exec head -c 65536 <"$1"`, "sh", path)
	child.Env = []string{"PATH=/usr/bin:/bin:" + os.Getenv("PATH")}
	read := make(chan []byte, 1)
	go func() {
		out, err := child.Output()
		if err != nil {
			out = nil
		}
		read <- out
	}()
	select {
	case out := <-read:
		code, head, found := strings.Cut(string(out), "\n")
		return head, code == "0", found
	case <-ctx.Done():
		parse.Warn(log, fmt.Sprintf("cannot check %.200q: its file system does not respond", path))
		return "", false, false
	}
}

// noteDirectives prints the flags for the #SBATCH lines of a script.
func noteDirectives(log io.Writer, name, script string) {
	t := slurm.Translate(script)
	if len(t.Flags)+len(t.Others) > 0 {
		parse.Warn(log, fmt.Sprintf("the #SBATCH lines of %.200q have no effect", name))
	}
	if len(t.Flags) > 0 {
		fmt.Fprintf(log, "  These flags mean the same: %s\n", strings.Join(t.Flags, " "))
	}
	if len(t.Others) > 0 {
		fmt.Fprintf(log, "  These have no equal: %s\n", strings.Join(t.Others, " "))
	}
	if t.Ranks > 1 {
		fmt.Fprintln(log, "  With --procs, each rank runs the whole script, so leave out srun.")
	}
}
