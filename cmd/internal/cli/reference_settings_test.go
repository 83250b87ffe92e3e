package cli

import (
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/serve"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// TestReference_Settings compares the table of settings.md with the code. The text around it is
// not generated.
func TestReference_Settings(t *testing.T) {
	path := filepath.Join(referenceDir, "settings.md")
	stored, err := os.ReadFile(path)
	require.NoError(t, err)
	tables := map[string]string{"settings": replicatedTable(t)}
	generated := regionPattern.ReplaceAllStringFunc(string(stored), func(old string) string {
		name := regionPattern.FindStringSubmatch(old)[1]
		require.Contains(t, tables, name)
		defer delete(tables, name)
		return region(name, tables[name])
	})
	require.Empty(t, tables, "settings.md lacks these tables")
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(generated), 0o644))
		return
	}
	require.Empty(t, difference(string(stored), generated), "settings.md (-) is stale; run: %s", regenerate)
}

// TestReference_LeastValues: a server accepts each least value of the page, and nothing below it.
func TestReference_LeastValues(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(referenceDir, "settings.md"))
	require.NoError(t, err)
	_, table, _ := strings.Cut(string(page), "| least value |")
	rows := regexp.MustCompile("(?m)^\\| `(.*)` \\| (.*) \\|$").FindAllStringSubmatch(table, -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		key, least, below := row[1], row[2], ""
		if n, err := strconv.Atoi(least); err == nil {
			below = strconv.Itoa(n - 1)
		} else {
			d, err := time.ParseDuration(least)
			require.NoError(t, err)
			below = (d - time.Millisecond).String()
		}
		for value, accepted := range map[string]bool{least: true, below: false} {
			exit, out, errs := muster(t, "server", "--check", "--insecure", "--listen=127.0.0.1:0",
				"--data-dir", t.TempDir(), "--save-dir", t.TempDir(), "--save-every=1h", "--"+key, value)
			require.Equal(t, accepted, exit == base.ExitDone, "%s: %s\n%s%s", key, value, out, errs)
		}
	}
}

func replicatedTable(t *testing.T) string {
	var rows [][]string
	defaults := fsm.DefaultSettings()
	defaults.MaxGraceNs = new(fsm.ServerMaxGrace)
	for _, s := range fsm.ListSettings(defaults) {
		rows = append(rows, []string{code(s.Name), shortened(s.String()), rangeOf(t, s), markdown(serve.NewServer(&base.Globals{}).Flag(s.Name).Usage)})
	}
	return markdownTable([]string{"setting", "default", "range", "meaning"}, rows)
}

var refusedRange = regexp.MustCompile(`: must be (\S+) to ([^\s,]+)(, or .*never)?$`)

// rangeOf returns the range that the state machine names when it refuses a value that is too large.
func rangeOf(t *testing.T, s fsm.Setting) string {
	tooLarge := int64(math.MaxInt64)
	switch s.Kind {
	case fsm.SettingSwitch:
		return "true or false"
	case fsm.SettingURL:
		return "an HTTP or HTTPS URL, or none"
	case fsm.SettingList:
		return "a comma-separated list, any, or none"
	case fsm.SettingKeys:
		switch s.Name {
		case "xid-classes":
			return "comma-separated pairs, or none"
		case "default-partition":
			return "one partition, or none"
		}
		return "up to 8 comma-separated keys, or none"
	case fsm.SettingChoice:
		one, another := fsm.ChoicesOfSetting(s.Name)
		return one + " or " + another
	case fsm.SettingCount:
		tooLarge = math.MaxUint32
	}
	settings := fsm.DefaultSettings()
	require.NoError(t, fsm.ApplyChange(settings, &musterv1.SettingChange{Name: s.Name, Value: tooLarge}))
	err := fsm.ValidateSettings(settings)
	require.Error(t, err, s.Name)
	m := refusedRange.FindStringSubmatch(err.Error())
	require.NotNil(t, m, "the refusal names no range: %v", err)
	text := shortened(m[1]) + " to " + shortened(m[2])
	if m[3] != "" {
		text += ", or never"
	}
	return text
}

// shortened drops the zeros at the end of a duration, such as 24h0m0s.
func shortened(value string) string {
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(value)
}
