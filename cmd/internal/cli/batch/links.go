package batch

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
)

// optionalLinks came with a later release. A site may have put its own programs of these names
// beside the first links, and its call of `muster links` must still succeed.
var optionalLinks = []string{"sacctmgr", "salloc", "seff", "sshare"}

func newLinks(c *base.Globals) *cobra.Command {
	return &cobra.Command{
		Use:   "links DIR",
		Short: "Create symlinks named after Slurm's commands",
		Long: `Create symlinks to the muster binary in a directory, with these names:
` + strings.Join(slurm.Commands, ", ") + `.
If the directory is in their PATH, scripts and tools that call Slurm then use Muster.

The command never overwrites a file. If another file already has one of these names, no links are
created. The exceptions are ` + strings.Join(optionalLinks, ", ") + `, which are skipped if they exist.
sshare only prints the name of the closest Muster command.

These commands are always available inside sbatch, salloc and srun jobs. They are also available in
'muster shell' if they are available where you run it.`,
		Example: "  muster links slurm-bin",
		Args:    base.ExactArgs("one directory"),
		RunE: func(cmd *cobra.Command, args []string) error {
			program, err := installedPath()
			if err != nil {
				return fmt.Errorf("find this program: %w", err)
			}
			created, err := createLinks(program, args[0])
			if err != nil {
				return err
			}
			linked := checkLinks(cmd.ErrOrStderr(), program, args[0])
			warnIfUnused(cmd.ErrOrStderr(), program, args[0])
			result := struct {
				Created []string `json:"created"`
			}{created}
			return c.Printer(cmd).Value(result, func(t *render.Buffer) {
				t.Line("%s has the links %s.", render.OneLine(args[0]), strings.Join(linked, ", "))
			})
		},
	}
}

// installedPath returns the path of this program. It prefers the name in PATH, which may be a link
// that an upgrade points to the next release.
func installedPath() (string, error) {
	program, err := os.Executable()
	if named, lookErr := exec.LookPath("muster"); lookErr == nil && isSameFile(named, program) {
		return filepath.Abs(named)
	}
	return program, err
}

func isSameFile(a, b string) bool {
	first, errA := os.Stat(a)
	second, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(first, second)
}

// createLinks creates all missing links or none, and returns their names.
func createLinks(program, dir string) ([]string, error) {
	missing := []string{}
	for _, name := range slurm.Commands {
		link := filepath.Join(dir, name)
		switch _, err := os.Lstat(link); {
		case errors.Is(err, fs.ErrNotExist):
			missing = append(missing, name)
		case err != nil:
			return nil, err
		case !isSameFile(link, program) && !slices.Contains(optionalLinks, name):
			return nil, fmt.Errorf("no link was created: %s exists, and is not this program; "+
				"remove it, or choose another directory", link)
		}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	for i, name := range missing {
		if err := os.Symlink(program, filepath.Join(dir, name)); err != nil {
			for _, created := range missing[:i] {
				_ = os.Remove(filepath.Join(dir, created))
			}
			return nil, fmt.Errorf("no link was created: %w", err)
		}
	}
	return missing, nil
}

// checkLinks returns the names that lead to the program, and warns of the others.
func checkLinks(stderr io.Writer, program, dir string) (linked []string) {
	for _, name := range slurm.Commands {
		path := filepath.Join(dir, name)
		if isSameFile(path, program) {
			linked = append(linked, name)
		} else {
			parse.Warn(stderr, path+" is not this program: to replace it, remove it and repeat this command")
		}
	}
	return linked
}

// warnIfUnused warns if a shell would not find the links of a directory.
func warnIfUnused(stderr io.Writer, program, dir string) {
	isLinkDir := func(entry string) bool { return isSameFile(entry, dir) }
	if !slices.ContainsFunc(filepath.SplitList(os.Getenv("PATH")), isLinkDir) {
		parse.Warn(stderr, dir+" is not in PATH: add it at the beginning")
		return
	}
	for _, name := range slurm.Commands {
		first, err := exec.LookPath(name)
		if err == nil && !isSameFile(first, program) && !isLinkDir(filepath.Dir(first)) {
			parse.Warn(stderr, fmt.Sprintf("%s comes first in PATH: move %s before it", first, dir))
			return
		}
	}
}
