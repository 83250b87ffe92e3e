package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
	"muster/transport/form"
)

// These tests read each message in the product's source, and try the advice in it.

type sourceMessage struct{ file, text string }

// sourceMessages returns the strings of several words that name a flag or a command.
var sourceMessages = sync.OnceValues(func() (messages []sourceMessage, _ error) {
	tree := os.DirFS("../../..")
	err := fs.WalkDir(tree, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isProduct := slices.Contains([]string{".", "cmd", "fsm", "raftnode", "system", "transport"}, strings.Split(file, "/")[0])
		isEquipment := slices.Contains([]string{"testing", "testdata", "fsmtest"}, entry.Name())
		if entry.IsDir() && (isEquipment || !isProduct) {
			return fs.SkipDir
		}
		if path.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
			return nil
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), "../../../"+file, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(parsed, func(n ast.Node) bool {
			text, isString := constantText(n)
			if strings.Contains(text, "muster ") || (strings.Contains(text, "--") && strings.Contains(text, " ")) {
				messages = append(messages, sourceMessage{file, text})
			}
			return !isString
		})
		return nil
	})
	return messages, err
})

// constantText returns the value of a string, or of a sum of strings.
func constantText(n ast.Node) (text string, isString bool) {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(n.Value)
		return text, err == nil
	case *ast.BinaryExpr:
		left, isLeftString := constantText(n.X)
		right, isRightString := constantText(n.Y)
		if isLeftString && isRightString {
			return left + right, true
		}
	}
	return "", false
}

var flagInMessage = regexp.MustCompile(`(#MUSTER |#SBATCH )?\B--([a-z][a-z0-9-]*[a-z0-9])(-\*|-%)?`)

// slurmTakes reports whether one of Slurm's commands knows an option.
func slurmTakes(t *testing.T, command, option string) bool {
	_, _, errs := muster(t, command, "--help", "--"+option, "1")
	return !strings.Contains(errs, "unrecognized") && !strings.Contains(errs, "ambiguous")
}

func TestAdvice_NamesCommandsThatExist(t *testing.T) {
	t.Parallel()
	messages, err := sourceMessages()
	require.NoError(t, err)
	root := newRoot(&base.Globals{})
	quoted := regexp.MustCompile("(?:['`]|: )muster ([a-z][^'`;\n]*)")
	word := regexp.MustCompile(`^[a-z][a-z-]*$`)
	count := 0
	for _, m := range messages {
		for _, match := range quoted.FindAllStringSubmatch(m.text, -1) {
			count++
			line, _, _ := strings.Cut(match[1], " -- ")
			cmd, rest, _ := root.Find(strings.Fields(line))
			isUnknown := cmd.HasSubCommands() && len(rest) > 0 && word.MatchString(rest[0])
			assert.False(t, isUnknown, "%s advises 'muster %s', which is no command", m.file, line)
			cmd.InitDefaultHelpFlag()
			for _, flag := range flagInMessage.FindAllStringSubmatch(line, -1) {
				exists := cmd.Flag(flag[2]) != nil
				if slices.Contains(slurm.Commands, cmd.Name()) {
					exists = slurmTakes(t, cmd.Name(), flag[2])
				}
				assert.True(t, exists, "%s advises 'muster %s', which lacks %s", m.file, line, flag[0])
			}
		}
	}
	assert.Greater(t, count, 200, "the pattern misses commands")
}

// flagsOfOtherPrograms are those of mpirun, Apptainer and the programs of examples.
const flagsOfOtherPrograms = "host hostfile wdir oci epochs"

func TestAdvice_NamesFlagsThatExist(t *testing.T) {
	t.Parallel()
	messages, err := sourceMessages()
	require.NoError(t, err)
	known := strings.Fields(flagsOfOtherPrograms)
	var ofSlurm []string
	for commands := []*cobra.Command{newRoot(&base.Globals{})}; len(commands) > 0; commands = commands[1:] {
		cmd := commands[0]
		cmd.Flags().VisitAll(func(flag *pflag.Flag) { known = append(known, flag.Name) })
		commands = append(commands, cmd.Commands()...)
		if slices.Contains(slurm.Commands, cmd.Name()) && !cmd.Hidden {
			ofSlurm = append(ofSlurm, cmd.Name())
		}
	}
	for _, m := range messages {
		for _, flag := range flagInMessage.FindAllStringSubmatch(m.text, -1) {
			name, isPrefix := flag[2], flag[3] != ""
			if isPrefix || slices.Contains(known, name) || slurm.SbatchOptions().Named(name) != nil {
				continue
			}
			exists := slices.ContainsFunc(ofSlurm, func(command string) bool { return slurmTakes(t, command, name) })
			assert.True(t, exists, "%s names --%s, which no command has", m.file, name)
			known = append(known, name)
		}
	}
}

// speakToBatchJobs are the directories whose messages the owner of a batch job may read.
var speakToBatchJobs = []string{"fsm/", "system/", "transport/server/", "cmd/internal/host/", "cmd/internal/child/"}

// notForBatchJobs has parts of the paths or the texts of those messages that no batch job gets.
var notForBatchJobs = []string{
	// About MPI programs and standbys, which a batch node is not.
	"pmi/", "keeper_guess.go", "standby.go", "start cold", "mpirun",
	// About several ranks on a host, which a batch job never has.
	"--procs-per-host", "groups of ranks share",
	// For the operator of a host.
	"host/gpu/", "gpu_fence.go", "images_host.go", "not called by hand", "start= in --hang-after",
	// Refusals that sbatch prevents, or that it reports with the #MUSTER line at fault.
	"rules_world_spec.go", "a requeue starts all", "an open cluster cannot", "agent/script.go",
	// About other commands.
	"by an update", "its 'muster run'",
	// A node reports the end by a warning itself, and ForBatchScript has the words that it replaces.
	"(--warn) has ended it", "shared_wording.go",
}

func TestAdvice_SuitsBatchJobs(t *testing.T) {
	t.Parallel()
	messages, err := sourceMessages()
	require.NoError(t, err)
	submit, _, _ := newRoot(&base.Globals{}).Find([]string{"submit"})
	for _, m := range messages {
		mentions := func(part string) bool { return strings.Contains(m.file+": "+m.text, part) }
		isRead := slices.ContainsFunc(speakToBatchJobs, mentions) && !slices.ContainsFunc(notForBatchJobs, mentions)
		if m.file == "system/scheduler/impossible.go" { // it joins single flags
			m.text = "; it would fit with " + m.text
		}
		if isRead {
			m.text = form.BatchAdvice(m.text)
		}
		for _, flag := range flagInMessage.FindAllStringSubmatch(m.text, -1) {
			line, name := flag[1], flag[2]
			isOfSubmit := submit.LocalFlags().Lookup(name) != nil
			switch {
			case line == "#MUSTER ":
				_, _, errs := muster(t, "sbatch", "--help", "--"+name)
				assert.Contains(t, errs, flag[0], "%s advises a line that sbatch refuses", m.file)
			case line == "#SBATCH ", isRead && isOfSubmit:
				option := slurm.SbatchOptions().Named(name)
				works := option != nil && option.Use == slurm.Supported
				assert.True(t, works, "%s: sbatch lacks the --%s of %q; add a phrase to form.BatchAdvice", m.file, name, m.text)
			}
		}
	}
}
