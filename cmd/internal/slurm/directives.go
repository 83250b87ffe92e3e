package slurm

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

// `muster submit` runs a script once for each rank, and Slurm runs it once in all. So a batch
// script corresponds to one rank, and its resources have equivalent flags only if it has one task.
// An option that differs in any detail has no equivalent: an array sets other variables, an output
// file is truncated, and a signal reaches other processes.

// Translate returns the flags of `muster submit` that mean exactly the same as some settings, and
// the names of the other settings. No word needs quotes in a shell.
func Translate(settings Settings) (flags, others []string) {
	seen := map[string]bool{}
	for _, s := range settings {
		if seen[s.Name] {
			continue
		}
		seen[s.Name] = true
		if flag := equivalentOf(s.Name, settings); flag != "" {
			flags = append(flags, flag)
		} else {
			others = append(others, "--"+s.Name)
		}
	}
	return flags, others
}

// equivalentOf returns the flag for an option with its value; empty if there is none.
func equivalentOf(name string, settings Settings) string {
	// rewrite returns the flag only if the whole value matches the pattern.
	rewrite := func(pattern, flag string) string {
		if whole := regexp.MustCompile("^" + pattern + "$"); whole.MatchString(settings.Value(name)) {
			return whole.ReplaceAllString(settings.Value(name), flag)
		}
		return ""
	}
	const count = `([1-9]\d{0,2})`
	switch {
	case name == "time":
		if limit, err := ParseTime(settings.Value(name)); err == nil && limit > 0 {
			return fmt.Sprintf("--time %.0fm", limit.Minutes())
		}
	case name == "requeue" && !settings.Has("no-requeue"):
		return "--requeue"
	case name == "exclude":
		return rewrite(`(\w[\w.,-]*)`, "--avoid-hosts $1")
	case name == "container-image" || name == "container-mounts":
		return equivalentOfPyxis(name, settings)
	case !hasOneTask(settings) || settings.Has("exclusive"):
		return ""
	case name == "cpus-per-task":
		return rewrite(count, "--cpus $1")
	case name == "mem":
		megabytes := rewrite(`([1-9]\d{0,6})(?i:MB?)?`, "--memory ${1}M")
		gigabytes := rewrite(`([1-9]\d{0,3})(?i:GB?)`, "--memory ${1}G")
		return megabytes + gigabytes // At most one of them matches.
	case name == "gres" && isOnlyGPUOption(name, settings):
		return rewrite("gpu:"+count, "--gpus $1")
	case isOnlyGPUOption(name, settings):
		return rewrite(count, "--gpus $1")
	}
	return ""
}

// equivalentOfPyxis returns the flags for --container-image or --container-mounts. It returns "" if
// the value is invalid, or would need quotes in a shell.
func equivalentOfPyxis(name string, settings Settings) string {
	dir, _ := os.Getwd() // after an error, paths stay relative
	c, _, err := ReadContainer(settings, dir)
	isPlain := regexp.MustCompile(`^[\w./][\w./:@#+-]*$`).MatchString
	hasColon := func(mount string) bool {
		source, _, _ := SplitMount(mount)
		return strings.Contains(source, ":")
	}
	switch {
	case err != nil || !isPlain(c.Image):
		return ""
	case name == "container-image":
		return "--image " + c.Image
	case isPlain(strings.Join(c.Mounts, "")) && !slices.ContainsFunc(c.Mounts, hasColon):
		return "--mount " + strings.Join(c.Mounts, " --mount ")
	}
	return ""
}

// hasOneTask reports whether a job surely has one task on one node.
func hasOneTask(settings Settings) bool {
	for _, name := range []string{"nodes", "ntasks", "ntasks-per-node"} {
		if settings.Has(name) && settings.Value(name) != "1" {
			return false
		}
	}
	return !slices.ContainsFunc([]string{"ntasks-per-gpu", "nodelist", "nodefile"}, settings.Has)
}

// isOnlyGPUOption reports whether an option counts GPUs, and no other one does.
func isOnlyGPUOption(name string, settings Settings) bool {
	given := slices.DeleteFunc([]string{"gres", "gpus", "gpus-per-node", "gpus-per-task"},
		func(option string) bool { return !settings.Has(option) })
	return slices.Equal(given, []string{name})
}

// VariablesRead returns the variables of Slurm that a script in any language names outside of its
// comment lines, unless it has assigned them before. A name may repeat.
func VariablesRead(script string) (names []string) {
	if !strings.Contains(script, "SLURM") {
		return nil
	}
	mention := regexp.MustCompile(`(\$\{?)?\b(SLURMD?_[A-Z0-9_]{0,60}[A-Z0-9])\b(=*)`)
	assigned := map[string]bool{}
	for line := range strings.Lines(script) {
		if strings.HasPrefix(strings.TrimSpace(line), "#") {
			continue
		}
		// Go from right to left, since A=${A:-0} reads A before it assigns A.
		for _, m := range slices.Backward(mention.FindAllStringSubmatch(line, -1)) {
			dollar, name, equals := m[1], m[2], m[3]
			switch {
			case dollar == "" && equals == "=":
				assigned[name] = true
			case !assigned[name]:
				names = append(names, name)
			}
		}
	}
	return names
}
