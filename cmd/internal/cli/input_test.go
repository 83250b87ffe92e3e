package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
)

// eachFlag calls visit with every flag of every command.
func eachFlag(visit func(cmd *cobra.Command, flag *pflag.Flag)) {
	root := newRoot(&base.Globals{})
	root.SetErr(io.Discard)
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) { visit(cmd, flag) })
		for _, child := range cmd.Commands() {
			walk(child)
		}
	}
	walk(root)
}

func TestFlags_DeclareTheirParsers(t *testing.T) {
	t.Parallel()
	eachFlag(func(cmd *cobra.Command, flag *pflag.Flag) {
		assert.NotContains(t, fmt.Sprintf("%T", flag.Value), "pflag.", "declare %s --%s with package flagdef", cmd.CommandPath(), flag.Name)
		assert.IsNotType(t, &parse.CountRange{}, flag.Value, "declare %s --%s with flagdef.CountRange", cmd.CommandPath(), flag.Name)
	})
}

func TestFlags_ErrorsAreOurOwn(t *testing.T) {
	t.Parallel()
	eachFlag(func(cmd *cobra.Command, flag *pflag.Flag) {
		for _, text := range []string{"", "x", "-1", "1.5", "5", "99999999999999999999999", "99999999999h", `a"b`, "a:b:c", "[", "\xff"} {
			if err := flag.Value.Set(text); err != nil {
				assert.NotRegexp(t, `strconv|time: |parse error|parsing|too many colons`, err.Error(), "%s --%s", cmd.CommandPath(), flag.Name)
			}
		}
	})
	code, _, errs := muster(t, "status", "--help=please")
	require.Equal(t, base.ExitUsage, code)
	require.Contains(t, errs, "--help takes no value")
}

// The type and the help of a flag show what it takes, so this also finds a new flag that
// is declared with the wrong kind.
func TestFlags_AcceptOrdinaryForms(t *testing.T) {
	t.Parallel()
	choices := regexp.MustCompile(`: ([a-z]+)(?: \([^)]*\))?(?:,? or |, [a-z]+(?:,| or| \())`)
	paths := regexp.MustCompile(`^(?:\w+ )?(?:file|directory) `)
	eachFlag(func(cmd *cobra.Command, flag *pflag.Flag) {
		text, want := "", ""
		switch kind, choice := flag.Value.Type(), choices.FindStringSubmatch(flag.Usage); {
		case kind == "bool":
			text, want = "Yes", "true"
		case kind == "duration":
			text, want = "1 Day", "24h0m0s"
		case strings.HasSuffix(flag.Name, "-bytes") || flag.Name == "min-free":
			text, want = "1KiB", "1024"
		case strings.Contains(kind, "int"):
			text, want = " 010", "10"
		case kind == "string" && paths.MatchString(flag.Usage):
			home, _ := os.UserHomeDir()
			text, want = "~/x", home+"/x"
		case kind == "string" && choice != nil:
			text, want = strings.ToUpper(choice[1]), choice[1]
		default:
			return
		}
		assert.NoError(t, flag.Value.Set(text), "%s --%s", cmd.CommandPath(), flag.Name)
		assert.Equal(t, want, flag.Value.String(), "%s --%s", cmd.CommandPath(), flag.Name)
	})
}

func TestFlags_HelpOmitsEmptyDefaults(t *testing.T) {
	t.Parallel()
	eachFlag(func(cmd *cobra.Command, flag *pflag.Flag) {
		if strings.HasPrefix(fmt.Sprintf("%T", flag.Value), "*flagdef.") {
			one := pflag.NewFlagSet("", pflag.ContinueOnError)
			one.AddFlag(flag)
			assert.NotRegexp(t, `\(default (0s|0|false|""|\[\])\)`, one.FlagUsages(), cmd.CommandPath())
		}
	})
}

func TestInput_GivesTheSameWorld(t *testing.T) {
	t.Setenv("HOME", "/home/ann")
	f := &fake{}
	address := f.serve(t)
	code, _, errs := muster(t, strings.Fields("--servers "+address+" world create w --procs 10 --label a=1 --label zones=x,y --on gpu=h100 "+
		"--restart all --backoff 1s-5m --give-up-on 2,64,65 --hang-after 5m,start=90m --on-hang restart --stop-signal USR1 --grace 48h "+
		"--eviction never --cwd /home/ann/job --env A=b,c=d --ready join --on-failure keep --replace -- p")...)
	require.Equal(t, base.ExitDone, code, errs)
	require.Empty(t, errs)
	clean := f.upserted

	code, out, errs := muster(t, "--servers", "https://"+address+"/, ", "-o", "JSON", "world", "create", "w", "--procs", "010",
		"--label", "zones=x,y,a=1", "--on", "gpu = h100", "--restart", "ALL", "--backoff", "1sec-5min", "--give-up-on", "64-65 2",
		"--hang-after", "5 min, start=01:30:00", "--on-hang", "Restart", "--stop-signal", "sigusr1", "--grace", "2-00:00:00",
		"--eviction", "Never", "--cwd=~/job", "--env", "A=b,c=d", "--ready", "JOIN", "--on-failure", "Keep", "--replace=yes", "--", "p")
	require.Equal(t, base.ExitDone, code, errs)
	clean.Meta, f.upserted.Meta = nil, nil
	require.True(t, proto.Equal(clean, f.upserted), "%v\n%v", clean, f.upserted)
	require.True(t, json.Valid([]byte(out)), out)
	require.Equal(t, `muster: warning: --procs "010" is read as 10, not as the octal form of 8
muster: warning: --hang-after "5 min, start=01:30:00" is read without the spaces around the phase names
muster: warning: --label "zones=x,y,a=1" is read as 2 labels; for a comma in a value, write \,
muster: warning: --on "gpu = h100" is read as "gpu=h100"
`, errs)
}

func TestInput_OfOtherCommands(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	f := &fake{}
	t.Setenv("MUSTER_SERVERS", "http://"+f.serve(t))
	succeeds := func(args ...string) (out, errs string) {
		code, out, errs := muster(t, args...)
		require.Equal(t, base.ExitDone, code, errs)
		return out, errs
	}
	succeeds("view", "--world", "a, b")
	require.Equal(t, []string{"a", "b"}, f.viewed.Load().GetWorlds())
	succeeds("state", "save", "~/saved")
	require.FileExists(t, filepath.Join(home, "saved"))
	out, _ := succeeds("world", "signal", "train", "15")
	require.Contains(t, out, "Sent SIGTERM")
	_, errs := succeeds("world", "label", "train", "a=1,b=2")
	require.Len(t, f.upserted.GetLabels(), 2)
	require.Contains(t, errs, "is read as 2 labels")
	_, errs = succeeds("world", "restart", "train", "--ranks", "1", "--ranks", "2", "--ranks", "3")
	require.Equal(t, 1, strings.Count(errs, "--ranks is given twice, and only the last one counts"), errs)

	code, _, errs := muster(t, "world", "list", "--ended", "true")
	require.Equal(t, base.ExitUsage, code)
	require.Contains(t, errs, "after an equals sign: --ended=true")

	// Variables and the flags of an alias are part of every call, so only a failure names them.
	t.Setenv("MUSTER_INSECURE", "perhaps")
	t.Setenv("MUSTER_SERVERS", os.Getenv("MUSTER_SERVERS")+",a:99999")
	_, errs = succeeds("status")
	require.Empty(t, errs)
	_, errs = succeeds("--servers", "127.0.0.1:1", "--ca", "ca.pem", "status", "--servers", f.serve(t))
	require.Empty(t, errs)
	t.Setenv("MUSTER_SERVERS", "127.0.0.1:1,a:99999")
	code, _, errs = muster(t, "status", "--timeout", "100ms")
	require.Equal(t, base.ExitNoAnswer, code)
	require.Contains(t, errs, `warning: MUSTER_SERVERS "a:99999": the port`)
	require.Contains(t, errs, `warning: MUSTER_INSECURE "perhaps" is read as false`)

	t.Setenv("MUSTER_SERVERS", "7380")
	code, _, errs = muster(t, "status")
	require.Equal(t, base.ExitUsage, code)
	require.Contains(t, errs, `MUSTER_SERVERS "7380": this is a port without a host`)
}
