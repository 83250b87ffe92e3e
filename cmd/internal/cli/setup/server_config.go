package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/serve"
	"muster/cmd/internal/parse"
	"muster/transport/smallfile"
)

// readConfig reads both files of the service.
func (r *serverRun) readConfig() error {
	text, err := smallfile.Read(r.path(serverConfig))
	if err != nil {
		return err
	}
	r.config, err = parseYAMLFile(text)
	if err != nil {
		return fmt.Errorf("cannot read %s: %w", serverConfig, err)
	}
	r.variables, err = r.readEnvFile(serverVariables)
	if errors.Is(err, fs.ErrNotExist) { // The file is optional.
		return nil
	}
	return err
}

// variableOf returns the variable that overrides an option, with its value in serverVariables.
func (r *serverRun) variableOf(option string) (name, value string) {
	name = "MUSTER_" + strings.ToUpper(strings.ReplaceAll(option, "-", "_"))
	found, _ := r.variables.lookUp(name)
	return name, found.value
}

// option returns the value that the service gets from its two files.
func (r *serverRun) option(name string) string {
	_, value := r.variableOf(name)
	return cmp.Or(value, r.config.values[name])
}

func (r *serverRun) dataDir() string {
	usual := cmp.Or(r.option("node"), "n1") + ".muster"
	if _, err := os.Lstat(r.path(inService(usual))); err != nil { // as the server chooses its default
		usual = filepath.Join(".local", "state", "muster", usual)
	}
	return inService(cmp.Or(r.option("data-dir"), usual))
}

// inService returns the absolute path that a path means to the service.
func inService(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(serverHome, strings.TrimPrefix(path, "~/"))
}

// isSpellingOnly reports whether both values mean the same to the server, such as 7d and 168h.
func isSpellingOnly(c change) bool {
	before, errBefore := meaningOf(setting{c.key, c.before})
	after, errAfter := meaningOf(c.setting)
	return c.before != "" && c.value != "" && errBefore == nil && errAfter == nil && before == after
}

func meaningOf(s setting) (string, error) {
	switch s.key {
	case "peers":
		peers, _, err := parse.Peers(s.value)
		return fmt.Sprint(peers), err
	case "join":
		servers, _, err := parse.Servers("join", s.value)
		return fmt.Sprint(servers), err
	}
	server := serve.NewServer(&base.Globals{})
	server.SetErr(io.Discard)
	if err := server.Flags().Set(s.key, s.value); err != nil {
		return "", err
	}
	return server.Flag(s.key).Value.String(), nil
}

// writeConfig applies the changes to the file, if the server would start with the result.
func (r *serverRun) writeConfig(changes []change, owner *syscall.Credential) (err error) {
	service := &account{ids: owner, dir: r.path(serverHome), env: []string{"HOME=" + serverHome}}
	for _, a := range r.variables.assignments {
		service.env = append(service.env, a.name+"="+a.value)
	}
	check := func(path string) error {
		out, err := r.execute(r.cmd.Context(), service, ownBinary, "server", "--config", path, "--check")
		if err != nil {
			return fmt.Errorf("the configuration failed its check, so %s is unchanged: %w\n%s",
				serverConfig, err, strings.ReplaceAll(strings.TrimSpace(out), path, serverConfig))
		}
		return nil
	}
	if len(changes) == 0 {
		err = check(r.path(serverConfig))
	} else {
		err = r.replaceConfig(changes, check)
	}
	if err == nil {
		r.report(serverConfig, changes)
	}
	return err
}

func (r *serverRun) replaceConfig(changes []change, check func(path string) error) error {
	edited, err := r.config.with(changes)
	if err != nil {
		return fmt.Errorf("cannot change %s: %w", serverConfig, err)
	}
	return r.replace(serverConfig, edited, check)
}

// warnOfUnit warns of the effects of muster-server.service that the check does not report.
func (r *serverRun) warnOfUnit(wanted []setting, changes []change) {
	for _, c := range changes {
		isBelow := func(dir string) bool { return strings.HasPrefix(inService(c.value)+"/", dir+"/") }
		isDirectory := c.key == "data-dir" || c.key == "save-dir"
		if isDirectory && !slices.ContainsFunc([]string{serverHome, "/var/backups/muster"}, isBelow) {
			r.c.Warn(fmt.Sprintf("the service cannot write to %s until you add it to ReadWritePaths= with 'systemctl edit %s'", c.value, r.unit))
		}
	}
	for _, s := range wanted {
		name, value := r.variableOf(s.key)
		if value != "" && value != s.value {
			r.c.Warn(fmt.Sprintf("the variables in %s override %s: remove %s to set %s", serverVariables, serverConfig, name, s.key))
		}
	}
}
