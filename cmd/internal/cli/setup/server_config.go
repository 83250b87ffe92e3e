package setup

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"go.yaml.in/yaml/v3"

	"muster/cmd/internal/parse"
	"muster/transport/smallfile"
)

func readServerConfig(path string) (map[string]string, error) {
	entries, err := parse.YAMLMapping(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", path, err)
	}
	values := map[string]string{}
	for pair := range slices.Chunk(entries, 2) {
		values[parse.OptionName(pair[0].Value)], _ = parse.FlagText(pair[1]) // The check reports a wrong value.
	}
	return values, nil
}

// writeConfig applies the changes to the file, if the server would start with the result.
func (r *serverRun) writeConfig(changes []change, owner *syscall.Credential) error {
	check := func(path string) error {
		out, err := r.execute(r.cmd.Context(), owner, ownBinary, "server", "--config", path, "--check")
		if err != nil {
			return fmt.Errorf("the configuration failed its check, so %s is unchanged: %w\n%s",
				serverConfig, err, strings.ReplaceAll(strings.TrimSpace(out), path, serverConfig))
		}
		return nil
	}
	text, err := smallfile.Read(r.path(serverConfig))
	if err != nil {
		return err
	}
	for _, c := range changes {
		text = withYAML(text, c.setting)
	}
	if len(changes) == 0 {
		err = check(r.path(serverConfig))
	} else {
		err = r.replace(serverConfig, text, check)
	}
	if err == nil {
		r.report(serverConfig, changes)
	}
	return err
}

// withYAML replaces a top-level key of a YAML text, with the indented lines and items below it.
func withYAML(text string, s setting) string {
	var entry []byte
	if s.value != "" {
		entry, _ = yaml.Marshal(map[string]string{s.key: s.value}) // strings always marshal
	}
	return withEntry(text, `^`+regexp.QuoteMeta(s.key)+` *:.*\n(?:[ -].*\n)*`, string(entry))
}

// warnOfUnit warns of the effects of muster-server.service that the check cannot see.
func (r *serverRun) warnOfUnit(changes []change) {
	for _, c := range changes {
		isWritable := strings.HasPrefix(c.value+"/", "/var/lib/muster/") || strings.HasPrefix(c.value+"/", "/var/backups/muster/")
		isDirectory := c.key == "data-dir" || c.key == "save-dir"
		if isDirectory && !isWritable {
			r.c.Warn(fmt.Sprintf("the service cannot write to %s until you add it to ReadWritePaths= with 'systemctl edit %s'", c.value, r.unit))
		}
	}
	variables, _ := smallfile.Read(r.path(serverVariables)) // The file is optional.
	if regexp.MustCompile(`(?m)^MUSTER_`).MatchString(variables) {
		r.c.Warn(fmt.Sprintf("the variables in %s override %s, and were not checked", serverVariables, serverConfig))
	}
}
