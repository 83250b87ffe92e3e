package lint

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
)

var (
	// comparedVersion finds a version of the rules that is compared with a number. 0 means none.
	comparedVersion = regexp.MustCompile(`(MachineVersion|\b[rR]ules)(\(\))? ([<>]=?|[=!]=) [1-9]`)
	// bareVersion finds the other ways in which package fsm could avoid a named gate.
	bareVersion = regexp.MustCompile(`\bversion\d+\b|(follows\(|since: )(\d|MachineVersion)`)
)

// TestGates_HaveNames: a reader learns from its name which behaviour a gate protects, and finds all
// parts of that behaviour by it.
func TestGates_HaveNames(t *testing.T) {
	texts := textFiles(t)
	for _, name := range goFiles(t) {
		found := comparedVersion.FindAllString(texts[name], -1)
		if match("fsm/**", name) && name != "fsm/rules_log_versions.go" {
			found = append(found, bareVersion.FindAllString(texts[name], -1)...)
		}
		assert.Empty(t, found, "%s names a version; name the behaviour in fsm/rules_log_versions.go, and use that", name)
	}
}

func TestGates_HaveNames_Snippets(t *testing.T) {
	for code, isBare := range map[string]bool{
		"s.follows(version3)": true, "s.follows(3)": true, "s.follows(MachineVersion)": true, "{since: 3}": true,
		"s.rules() < 2": true, "state.GetMachineVersion() >= 3": true,
		"s.follows(runsJobs)": false, "rules == 0": false, "version1Settings()": false,
	} {
		assert.Equal(t, isBare, comparedVersion.MatchString(code) || bareVersion.MatchString(code), code)
	}
}
