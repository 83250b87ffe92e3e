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
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/transport/client"
	"muster/transport/input"
)

// This file checks the script of a command before the job waits in the queue. A script that cannot
// run, as in UTF-16, is refused. A script that only lacks its run bit gets its interpreter, so
// ./train.py becomes "python3 ./train.py". A file that cannot be read here is no error, since it
// may exist only on the hosts. The exception is --store-script, which needs its content.

// scriptReadTimeout is how long submit waits for the file of a program.
const scriptReadTimeout = 3 * time.Second

var (
	// interpreters maps the ending of a script without a #! line to its program. The default is sh.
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
	name := args[0]
	startsInCopy := f.Upload != "" && f.world.program.cwd == ""
	if startsInCopy && !isFile(name) {
		name = input.Join(f.Upload, name)
	}
	switch {
	case !isFile(name):
		return nil, parse.Usagef("%.200q is not a file: specify a script, or put the program after --, such as: "+
			"muster submit --procs 2 -- python3 train.py; use --name to name the job", args[0])
	case slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(name)):
		return nil, parse.Usagef("%.200q is not a script: give a job file with -f", name)
	}
	path, err := input.Abs(name)
	startDir, _ := input.Abs(cmp.Or(f.world.program.cwd, f.Upload, filepath.Dir(f.file)))
	if below, _ := filepath.Rel(startDir, path); filepath.IsLocal(below) {
		path = "./" + below
	} else if startsInCopy && !f.storeScript {
		parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("%.200q is outside the --upload directory, so it must exist on the hosts", name))
	}
	if _, isVisible := f.world.program.image.hostPath(path, startDir); !isVisible && !f.storeScript {
		parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("%.200q is outside your current and home directories, so the image may hide it; "+
			"add --mount or --store-script", name))
	}
	_ = cmd.Flags().Parse([]string{"--"}) // later checks expect a -- before the program
	return append([]string{path}, args[1:]...), err
}

// takeCommand checks a typed command. It returns the command that hosts will run, and its script.
func (f *Submit) takeCommand(cmd *cobra.Command, typed []string) ([]string, commandScript, error) {
	log := cmd.ErrOrStderr()
	if len(typed) == 0 { // the entry point of an image
		if f.storeScript {
			return nil, commandScript{}, parse.Usagef("--store-script needs a command: specify one, such as ./job.sh")
		}
		return nil, commandScript{}, nil
	}
	command, script, err := f.runnable(log, typed)
	if err != nil {
		return nil, script, err
	}
	if script.word == "" || isLauncher(script.word) {
		script = f.scriptAmongArguments(log, typed)
	} else if f.storeScript {
		fromScript := typed[max(slices.Index(typed, script.word), 0):]
		if other := f.scriptAmongArguments(log, fromScript); other.word != "" {
			parse.Warn(log, fmt.Sprintf("--store-script stores %.200q, and not %.200q; "+
				"use --upload to send a snapshot of both", script.word, other.word))
		}
	}
	if err := f.refuseBatchScript(cmd, script); err != nil {
		return nil, script, err
	}
	f.warnOfSlurm(log, command, script)
	if f.storeScript && script.word == "" {
		err = parse.Usagef("--store-script: the command does not include a script that is readable on this machine; " +
			"specify one, such as ./job.sh or python3 train.py")
	}
	return command, script, err
}

// runnable checks the script at the start of a command, and returns the command and that script. If
// the kernel would not run the script, the returned command begins with an interpreter.
func (f *Submit) runnable(log io.Writer, command []string) (_ []string, script commandScript, _ error) {
	name := command[0]
	startsWithShell := len(command) > 1 && shellName.MatchString(command[0]) && !strings.HasPrefix(command[1], "-")
	if startsWithShell { // as in "bash train.sh"
		name = command[1]
	}
	searchesPATH := !startsWithShell && !strings.Contains(name, "/")
	interpreter := interpreters[filepath.Ext(name)]
	if searchesPATH && interpreter == "" {
		return command, script, nil
	}
	head, isExecutable, found := f.readFile(log, name)
	if !found {
		return command, script, nil
	}
	s := parseScript(head, cmp.Or(interpreter, "sh"))
	isShellScript := slices.ContainsFunc(s.interpreter, shellName.MatchString)
	isUTF16 := strings.HasPrefix(s.head, "\xff\xfe") || strings.HasPrefix(s.head, "\xfe\xff")
	hasNUL := strings.Contains(s.head, "\x00")
	isBinary := !s.hasShebang && hasNUL
	hasCleanShebang := s.hasShebang && !s.hasCR && !s.hasBOM
	runsByItself := isExecutable && (isShellScript || hasCleanShebang)
	const crlf = "the lines of %.200q end with CR LF or CR, which a shell misreads: convert them to LF, for example with dos2unix"
	switch {
	case searchesPATH && f.storeScript:
		return nil, script, parse.Usagef("--store-script: hosts search PATH for %.200q; put ./ before it", name)
	case searchesPATH:
		parse.Warn(log, fmt.Sprintf("hosts search PATH for %.200q; to run the file in the job's directory, put ./ before it", name))
	case isUTF16:
		return nil, script, parse.Usagef("%.200q cannot be run: it is in UTF-16; save it as UTF-8", name)
	case isBinary:
		if !isExecutable && !startsWithShell {
			parse.Warn(log, fmt.Sprintf("%.200q is neither a script nor executable; run chmod +x on it before the job starts", name))
		}
	case startsWithShell && s.hasCR:
		parse.Warn(log, fmt.Sprintf(crlf, name))
	case isShellScript && s.hasCR:
		return nil, script, parse.Usagef(crlf, name)
	case !startsWithShell && !runsByItself:
		command = append(s.interpreter, command...)
	}
	hasLaterCRLF := !s.hasCR && strings.Contains(s.head, "\r\n")
	if isShellScript && hasLaterCRLF && !hasNUL {
		parse.Warn(log, fmt.Sprintf(crlf, name))
	}
	if s.head == "" {
		parse.Warn(log, fmt.Sprintf("%.200q is empty", name))
	}
	if !isBinary {
		script = commandScript{name, head}
	}
	return command, script, nil
}

// A scriptStart describes the first bytes of a file that may be a script.
type scriptStart struct {
	head        string   // the bytes after any byte order mark
	hasBOM      bool     // the file begins with the byte order mark of UTF-8
	hasShebang  bool     // the first line begins with #!
	hasCR       bool     // the first line ends with CR LF or CR
	interpreter []string // a program and at most one argument
}

// parseScript analyzes the start of a file. defaultInterpreter applies if no #! line names another.
func parseScript(head, defaultInterpreter string) scriptStart {
	s := scriptStart{interpreter: []string{defaultInterpreter}}
	s.head, s.hasBOM = strings.CutPrefix(head, "\ufeff")
	line, _, _ := strings.Cut(s.head, "\n")
	line, _, s.hasCR = strings.Cut(line, "\r")
	line, s.hasShebang = strings.CutPrefix(line, "#!")
	words := strings.Fields(line)
	if !s.hasShebang || len(words) == 0 {
		return s
	}
	s.interpreter = []string{words[0]}
	if len(words) > 1 { // the kernel passes the rest of the line as one argument
		rest := strings.TrimPrefix(strings.TrimSpace(line), words[0])
		s.interpreter = append(s.interpreter, strings.TrimSpace(rest))
	}
	return s
}

// readFile returns the start of a regular file that the command names. A child process does the
// reading, since a read from a dead mount would keep this process from exiting.
func (f *Submit) readFile(log io.Writer, path string) (head string, isExecutable, found bool) {
	if !filepath.IsAbs(path) {
		path = cmp.Or(f.world.program.cwd, f.Upload) + "/" + path
	}
	if outside, ok := f.world.program.image.hostPath(path, cmp.Or(f.world.program.cwd, f.Upload)); ok {
		path = outside
	} else if !f.storeScript { // the path means a file in the image, not the local file
		return "", false, false
	}
	const limit = client.MaxScript + 1 // the last byte reveals a script that is too long
	ctx, cancel := context.WithTimeout(context.Background(), scriptReadTimeout)
	defer cancel()
	// The first line of the output is 0 for an executable file. The start of the file follows.
	const probe = `test -f "$1" || exit; test -x "$1"; echo $?; exec head -c "$2" <"$1"`
	child := exec.CommandContext(ctx, "/bin/sh", "-c", probe, "sh", path, strconv.Itoa(limit))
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
