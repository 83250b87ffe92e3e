package compat

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	usageLine   = regexp.MustCompile(`(?m)^Usage:\n +muster((?: [a-z][a-z0-9-]*)*)`)
	aliasesLine = regexp.MustCompile(`(?m)^Aliases:\n +(.*)`)
	flagLine    = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[a-z0-9-]+)(?: (\w+))?(?:\[=.*?\])?  `)
	// commandEntry matches "muster world create", alone or with ": -n uint32" or ": --open bool".
	commandEntry = regexp.MustCompile(`^muster([^:]*)(?:: (\S+) (\w+))?$`)
)

// observeCommands walks the tree of commands as a shell's completion does, and reads their help.
func observeCommands(t *testing.T, p product, released []string) surface {
	w := commandWalk{user: newUser(t, p), found: surface{}, listed: surface{}, visited: surface{}}
	w.visit(nil)
	w.visit([]string{"pin-image"}) // it is hidden, and released Python packages call it
	w.addOptionsOfSlurm()
	for _, entry := range released {
		m := commandEntry.FindStringSubmatch(entry)
		path, flag, kind := strings.Fields(m[1]), m[2], m[3]
		w.visit(path) // it may be hidden
		mayBeHidden := flag != "" && w.found[commandName(path)] && !w.listed[commandName(path)+flag]
		if mayBeHidden && w.accepts(path, flag, kind) {
			w.found[entry] = true
		}
	}
	return w.found
}

type commandWalk struct {
	user
	found   surface
	listed  surface // each command with each flag of its help
	visited surface
}

func commandName(path []string) string { return strings.TrimSpace("muster " + strings.Join(path, " ")) }

// visit adds a command with its flags, aliases and subcommands.
func (w commandWalk) visit(path []string) {
	name := commandName(path)
	if w.visited[name] {
		return
	}
	w.visited[name] = true
	help := w.run("", slices.Concat(path, []string{"--help"})...).out
	if usage := usageLine.FindStringSubmatch(help); usage == nil || len(strings.Fields(usage[1])) < len(path) {
		return // an unknown command gets the help of its parent
	}
	w.found[name] = true
	for _, m := range flagLine.FindAllStringSubmatch(help, -1) {
		for _, flag := range strings.Fields(m[1] + " " + m[2]) {
			w.found.add("%s: %s %s", name, flag, cmp.Or(m[3], "bool"))
			w.listed[name+flag] = true
		}
	}
	if m := aliasesLine.FindStringSubmatch(help); m != nil {
		for _, alias := range strings.Split(m[1], ", ") {
			w.visit(slices.Concat(path[:len(path)-1], []string{alias}))
		}
	}
	if name == "muster help" {
		return // its completion lists all commands
	}
	for _, line := range lines(w.run("__complete", slices.Concat(path, []string{""})...).out) {
		if child, _, described := strings.Cut(line, "\t"); described && !strings.HasPrefix(child, "-") {
			w.visit(slices.Concat(path, []string{child}))
		}
	}
}

// accepts reports whether a command parses a flag with a value of a type. With --help, it does
// nothing else.
func (w commandWalk) accepts(path []string, flag, kind string) bool {
	switch {
	case kind == "duration":
		flag += "=1s"
	case strings.Contains(kind, "int"):
		flag += "=1"
	case kind != "bool":
		flag += "=text"
	}
	return w.run("", slices.Concat(path, []string{"--help", flag})...).code == 0
}
