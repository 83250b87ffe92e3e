package serve

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/node"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/raftnode/storage"
)

// serverPlan is the result of `muster server --check`.
type serverPlan struct {
	Node      string   `json:"node"`
	Listen    string   `json:"listen"`
	Advertise string   `json:"advertise"`
	DataDir   string   `json:"dataDir"`
	Start     string   `json:"start"`
	Access    string   `json:"access"`
	Options   []option `json:"options"`
	Problems  []string `json:"problems"`
	// Warnings do not keep the server from starting.
	Warnings []string `json:"warnings,omitempty"`
}

// check prints what the server would do at its start. It changes no file and calls no other node.
func (f *serverFlags) check(c *base.Globals, cmd *cobra.Command, options []option) error {
	cfg, err := f.config(c.Version, io.Discard, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	warning, err := storage.CheckRelease(f.dataDir)
	parse.Warn(cmd.ErrOrStderr(), warning)
	p := &serverPlan{Node: f.node, Listen: f.listen, Advertise: f.advertise, DataDir: f.dataDir, Options: options, Problems: []string{}}
	p.addProblem(err)
	preview, err := storage.PreviewStart(f.dataDir, f.node, f.logStore)
	id := preview.Identity
	p.Warnings = describeFiles(preview)
	switch {
	case err != nil:
		p.addProblem(err)
	case id.ClusterID != "":
		p.Start = "resumes as a member of cluster " + id.ClusterID
	case len(cfg.Join) > 0:
		p.Start = "joins the cluster at " + strings.Join(cfg.Join, ", ")
	case len(cfg.Peers) > 1:
		p.Start = fmt.Sprintf("forms a cluster of %d with its peers, unless they have one already", len(cfg.Peers))
	default:
		p.Start = "forms a cluster of its own"
	}
	p.addProblem(checkWritable("--data-dir", f.dataDir))
	if preview.InUse { // The running server holds the port, so the port cannot be tested.
		p.Start += ", after the running server has stopped"
	} else if listener, err := net.Listen("tcp", f.listen); err != nil {
		p.addProblem(fmt.Errorf("%w; set --listen to a free port on an address of this machine", err))
	} else {
		p.addProblem(listener.Close())
	}
	p.addProblem(cfg.Validate())
	p.addProblem(cfg.CheckRules(id))
	if f.saves.Dir != "" {
		p.addProblem(checkWritable("--save-dir", f.saves.Dir))
	}
	p.Access, err = plannedAccess(c, cfg, id, f.dataDir)
	p.addProblem(err)
	for _, warning := range p.Warnings {
		parse.Warn(cmd.ErrOrStderr(), warning)
	}
	if err := c.Printer(cmd).Value(p, p.write); err != nil || len(p.Problems) == 0 {
		return err
	}
	return errors.New("the server would not start:\n  " + strings.Join(p.Problems, "\n  "))
}

// describeFiles returns the warnings about files with which a server starts.
func describeFiles(preview storage.Preview) (warnings []string) {
	doubt := preview.Identity.Doubt
	if !doubt.Allows(storage.Position{}) { // There is one, and its loss was not accepted.
		warnings = append(warnings, fmt.Sprintf("the log is in doubt, since its last write may be lost (%s); the server votes only after "+
			"it has asked the others (runbook: damaged-files.md)", doubt.Cause))
	}
	if damage := preview.Covered; damage != nil {
		warnings = append(warnings, fmt.Sprintf("the log is damaged (%s); a snapshot covers those entries, so the server drops them "+
			"and loses nothing; check the disk", damage.Finding()))
	}
	return warnings
}

func (p *serverPlan) addProblem(problem error) {
	if problem != nil && !slices.Contains(p.Problems, problem.Error()) {
		p.Problems = append(p.Problems, problem.Error())
	}
}

func (p *serverPlan) write(t *render.Buffer) {
	t.Pairs([][2]string{
		{"Node", p.Node}, {"Listen", p.Listen}, {"Advertise", p.Advertise}, {"Data", p.DataDir}, {"Start", p.Start}, {"Access", p.Access},
	}...)
	var rows [][]string
	for _, o := range p.Options {
		rows = append(rows, []string{o.Name, o.Source, o.Value})
	}
	if len(rows) > 0 {
		t.Line("")
		t.Table("OPTION SOURCE VALUE", rows)
	}
	switch {
	case len(p.Problems) > 0:
	case len(p.Warnings) > 0:
		t.Line("\nThe server would start, but see the warnings.")
	default:
		t.Line("\nNo problems found.")
	}
}

// plannedAccess describes the secret that nodeKeys would return, without creating one.
func plannedAccess(c *base.Globals, cfg node.Config, id storage.Identity, dataDir string) (string, error) {
	if c.Access.Insecure && !id.IsSecured() {
		return render.SecurityText(nil), nil // the text for an open cluster
	}
	keys, explicit, err := findNodeKeys(c, dataDir)
	if err != nil {
		return "", err
	}
	isMissing := errors.Is(keys.Reload(), fs.ErrNotExist)
	mayCreate := !explicit && id.ClusterID == ""
	if isMissing && mayCreate {
		if len(cfg.Join) > 0 {
			return "", checkJoinSecret(c, dataDir)
		}
		plan := "creates a new secret in " + keys.Path() + "; all nodes need the same secret"
		return plan, checkWritable("the secret", filepath.Dir(keys.Path()))
	}
	cfg.Keys, err = nodeKeys(c, id, dataDir, cfg.Logger)
	if err != nil {
		return "", err
	}
	err = cfg.CheckSecret(id)
	return fmt.Sprintf("secret %v from %s", cfg.Keys.Current(), cmp.Or(keys.Path(), "MUSTER_SECRET")), err
}

// checkWritable returns an error if this user can neither write to a directory nor create it.
func checkWritable(purpose, dir string) error {
	err := unix.Access(dir+"/", unix.W_OK|unix.X_OK)
	if errors.Is(err, fs.ErrNotExist) && filepath.Dir(dir) != dir {
		return checkWritable(purpose, filepath.Dir(dir))
	}
	if err != nil {
		return fmt.Errorf("%s: cannot write to %s: %w; give a directory that belongs to the server's user", purpose, dir, err)
	}
	return nil
}
