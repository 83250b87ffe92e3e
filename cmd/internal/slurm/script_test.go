package slurm

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// printed writes settings as "name=value", with a space between them.
func printed(settings Settings) string {
	var words []string
	for _, s := range settings {
		words = append(words, strings.TrimSuffix(s.Name+"="+s.Value, "="))
	}
	return strings.Join(words, " ")
}

func settingsOf(t testing.TB, line string) Settings {
	settings, rest, err := SbatchOptions().Parse(strings.Fields(line), "")
	require.NoError(t, err)
	require.Empty(t, rest)
	return settings
}

func TestParse_ReadsTheFormsOfGetopt(t *testing.T) {
	for line, want := range map[string]string{
		"--nodes=2 --nodes 3 -N4 -N 5":       "nodes=2 nodes=3 nodes=4 nodes=5 []",
		"--part=gpu --job-n x --tasks-per 2": "partition=gpu job-name=x ntasks-per-node=2 []",
		"--mem 1G --time=5":                  "mem=1G time=5 []", // whole names that begin longer ones
		"-luK -K0 --kill-on-bad-exit 1":      "label unbuffered kill-on-bad-exit kill-on-bad-exit=0 kill-on-bad-exit [1]",
		"-ln2 prog -n 3":                     "label ntasks=2 [prog -n 3]",
		"-J -x -- -l":                        "job-name=-x [-l]",
		"--cpu_bind=v - x":                   "cpu-bind=v [- x]",

		"--node=2":       "option --node is ambiguous: write --nodes or --nodelist or --nodefile",
		"--nodez=2":      `unrecognized option "--nodez": check its spelling`,
		"-lé":            `unrecognized option "-é": check its spelling`,
		"--label=yes":    `--label takes no value: omit "=yes"`,
		"-N":             "--nodes requires a value: write --nodes=VALUE",
		"\u2013nodes=2":  "\"\u2013nodes=2\" begins with the typographic dash U+2013: type - or -- instead",
		"-\u2014nodes=2": "\"-\u2014nodes=2\" begins with the typographic dash U+2014: type - or -- instead",
	} {
		settings, rest, err := SrunOptions().Parse(strings.Fields(line), "")
		got := fmt.Sprint(printed(settings), " ", rest)
		if err != nil {
			got = err.Error()
		}
		assert.Equal(t, want, got, line)
	}
	settings, args, err := Works("s|signal= Q|quiet").ParseMixed(strings.Fields("7 -s USR1 8 -Q -- -9"), "")
	require.NoError(t, err)
	assert.Equal(t, "signal=USR1 quiet [7 8 -9]", fmt.Sprint(printed(settings), " ", args))
}

func TestOptions_HaveDistinctNames(t *testing.T) {
	for _, options := range []Options{SbatchOptions(), SrunOptions()} {
		seen := map[string]bool{}
		for _, o := range options {
			for _, name := range append([]string{o.Name, o.letter}, o.aliases...) {
				assert.False(t, name != "" && seen[name], name)
				seen[name] = true
			}
			assert.Equal(t, o.Use == Unsupported, o.Instead != "", o.Name)
		}
	}
}

func TestCheck_DropsNothingInSilence(t *testing.T) {
	note, err := settingsOf(t, "-A lab --nodes=2 --mail-type=END --account=x").Check()
	require.NoError(t, err)
	assert.Equal(t, "these options are specific to a Slurm site, and have no effect: --account --mail-type; "+
		"for messages about a batch job, add '#MUSTER --notify URL'", note)
	_, err = settingsOf(t, "-A lab --deadline=now").Check()
	require.EqualError(t, err, `--deadline "now": Muster does not support this option; use --time`)
}

func TestSettings_ReplacedOnesAreNotChecked(t *testing.T) {
	script, err := ReadScript("job.sh", `#!/bin/sh
#SBATCH --mem=lots --mem-per-gpu=1G --container-entrypoint --container-readonly --container-mounts=tmpfs:/a
#SBATCH --container-image=dockerd://a --container-image=b`)
	require.NoError(t, err)
	typed := settingsOf(t, "--mem-per-cpu=5 --no-container-entrypoint --container-writable --container-mounts=/c")
	given := append(script.Settings, typed...)
	_, err = given.Check()
	require.NoError(t, err)
	size, err := ReadSize(given)
	require.NoError(t, err)
	assert.Equal(t, Share{CPUs: 1, Memory: 5}, size.ShareOn(1))
	c, notes, err := ReadContainer(given, "/")
	require.NoError(t, err)
	assert.Empty(t, notes)
	assert.Equal(t, Container{Image: "b", Mounts: []string{"/c:/c"}, Writable: true}, c)
}

func TestVariables_SetOptions(t *testing.T) {
	everything := func(string) (string, bool) { return "1", true }
	assert.Len(t, SbatchVariables(everything), len(strings.Fields(sbatchVariables+" SLURM_CLUSTERS")))
	assert.Len(t, SrunVariables(everything), len(strings.Fields(srunVariables)))
	env := map[string]string{
		"SBATCH_TIMELIMIT": "5", "SBATCH_NODES": "2", "SBATCH_WAIT": "0", "SBATCH_REQUEUE": "", "SBATCH_OUTPUT": "", "SBATCH_MEM_PER_NODE": "1G",
	}
	settings := SbatchVariables(func(name string) (string, bool) {
		value, isSet := env[name]
		return value, isSet
	})
	assert.Equal(t, "mem=1G requeue time=5", printed(settings))
	assert.EqualError(t, settings[2].Errorf("no"), `SBATCH_TIMELIMIT: --time "5": no`)
}

var scripts = map[string]string{
	"#!/bin/sh\n\n  # text\n#SBATCH -J 'a # b' -N2 # -N3\n#SBATCH\t--comment=x\\ y\"z\"\nset -e\n#SBATCH --bad": `job-name=a # b nodes=2 comment=x yz`,
	"#!/bin/sh\n##SBATCH -N2\n# SBATCH -N2\n #SBATCH -N2\n#SBATCH -o $HOME/%j#c\n":                              "output=$HOME/%j",
	"#!/bin/sh\n# caf\xe9\n#SBATCH -J \uFFFD # caf\xe9\necho \xe9":                                              "job-name=\uFFFD",
	"#!/bin/sh\n#SLURM -N2":                          "nodes=2",
	"\ufeff#!/bin/sh\n#SBATCH\u00a0--nodes\u00a02\n": "nodes=2",

	"":                                   "j: the script is empty",
	"echo\n":                             "j:1: this is not a batch script",
	"\xff\xfe#\x00!\x00":                 "j:1: the script is in UTF-16",
	"#\x00!\x00":                         "j:1: this is not a batch script: it is binary, or UTF-16",
	"#!/bin/sh\n#MUSTER --env A=\xe9":    `j:2: the byte 0xe9 after " --env A=" is not UTF-8`,
	"#!/bin/sh\n#SBATCH -N2\r\n":         "j:2: the script has DOS line breaks",
	"#!/bin/sh\r#SBATCH -N2\r":           "j:1: the lines of the script end with CR",
	"#!/bin/sh\n\n\x00":                  "j:3: the script has a NUL byte",
	"#!/bin/sh\n#SBATCH \u2014nodes=2\n": "j:2: \"\u2014nodes=2\" begins with the typographic dash",
	"#!/bin/sh\n#SBATCH -J 'open\n":      "j:2: the quote ' is not closed",
	"#!/bin/sh\n#SBATCH -N2 \\\n":        "nodes=2",
	"#!/bin/sh\n#SBATCH -J two words\n":  `j:2: invalid directive "words"`,
	"#!/bin/sh\n#SBATCH hetjob\n":        "j:2: Muster does not support heterogeneous jobs",
}

func TestReadScript(t *testing.T) {
	for text, want := range scripts {
		script, err := ReadScript("j", text)
		if strings.HasPrefix(want, "j:") {
			assert.ErrorContains(t, err, want, text)
		} else if assert.NoError(t, err, text) {
			assert.Equal(t, want, printed(script.Settings), text)
			assert.True(t, strings.HasPrefix(script.Text, "#!"), text)
		}
	}
	script, err := ReadScript("j", "#!/bin/sh\n#PBS -l x\n#MUSTER --restart all # why\n")
	require.NoError(t, err)
	assert.Equal(t, []Directive{{"j:3", []string{"--restart", "all"}}}, script.Muster)
	assert.Equal(t, "j:2", script.Foreign)
}

func TestTimes(t *testing.T) {
	for text, want := range map[string]string{
		"45": "45:00", "0:01": "1:00", "61:00": "1:01:00", "3:00:00": "3:00:00", "2-3": "2-03:00:00", "0-1:15": "1:15:00",
		"1-00:00:30": "1-00:01:00", "48:00:00": "2-00:00:00", "0": "0:00", "infinite": "0:00",
	} {
		limit, err := ParseTime(text)
		require.NoError(t, err, text)
		assert.Equal(t, want, FormatTime(limit), text)
	}
	for _, text := range []string{"", "1h", "1:2:3:4", "1-", "-5", "99999999999999999999"} {
		_, err := ParseTime(text)
		assert.Error(t, err, text)
	}
}

func TestFoldHosts_KeepsTheOrder(t *testing.T) {
	for _, list := range []string{"a", "v[3,1-2]", "gpu[08-11,13],login,gpu14", "n[9-10,011]", "r1n[1-2],r2n1", "h12345678901,h12345678902"} {
		hosts, err := ExpandHosts(list)
		require.NoError(t, err)
		assert.Equal(t, list, FoldHosts(hosts))
	}
}

func TestNames_Expand(t *testing.T) {
	script := Names{JobID: "7", JobName: "a%j", User: "u", Node: "v1"}
	task := Names{JobID: "9", ArrayJobID: "7", ArrayTaskID: "4", Step: "2", NodeID: 1, Task: 3}
	assert.Equal(t, "a%j-7-7-7-4294967294-batch-v1-u-%-%q-%", script.Expand("%x-%j-%J-%A-%a-%s-%N-%u-%%-%q-%"))
	assert.Equal(t, "7_004-9.2-01-3-0000000009", task.Expand("%A_%3a-%J-%2n-%t-%99999999999999999999j"))
	assert.Equal(t, "%j.out", task.Expand(`\%j.out`))
}

func TestParseDependencies(t *testing.T) {
	all, err := ParseDependencies("3,afterok:7:8_2,9,afternotok:5_*,singleton")
	require.NoError(t, err)
	assert.Equal(t, "[{afterany 3} {afterok 7} {afterok 8_2} {afterok 9} {afternotok 5} {singleton }]", fmt.Sprint(all))
	for list, want := range map[string]string{
		"afterok:1?afterok:2": "all its dependencies", "aftercorr:1": "afterok, afterany", "afterok:": "--parsable",
	} {
		_, err := ParseDependencies(list)
		assert.ErrorContains(t, err, want, list)
	}
}

func TestParseWarningAndExport(t *testing.T) {
	for text, want := range map[string]Warning{"10": {"10", time.Minute, false}, "B:SIGusr1@5": {"SIGUSR1", 5 * time.Second, true}} {
		got, err := ParseWarning(text)
		require.NoError(t, err)
		assert.Equal(t, want, got)
	}
	onlyA := func(name string) (string, bool) { return "a", name == "A" }
	for list, want := range map[string]string{
		"": "{true map[]}", "NONE": "{false map[]}", "A,B": "{false map[A:a]}", `C=1=2,all,D="x,y"`: `{true map[C:1=2 D:"x,y"]}`,
	} {
		assert.Equal(t, want, fmt.Sprint(ParseExport(list, onlyA)), list)
	}
}

// FuzzScript follows any script through all that reads its options.
func FuzzScript(f *testing.F) {
	for text := range scripts {
		f.Add(text)
	}
	for line := range placements {
		f.Add("#!/bin/sh\n#SBATCH " + line + "\n")
	}
	f.Add("#!/bin/sh\n#SBATCH -t 1-2:3 -d afterok:1,singleton --signal=B:USR1@9 --export=A=1 -o %3j -m cyclic --gpu-bind=single:1 -x v[1-9]\n")
	f.Fuzz(func(t *testing.T, text string) {
		script, err := ReadScript("j", text)
		if err != nil {
			require.NotContains(t, err.Error(), "\n")
			return
		}
		given := slices.DeleteFunc(script.Settings, func(s Setting) bool { return s.Name == "nodefile" || strings.Contains(s.Value, "/") })
		_, _ = given.TimeLimit()
		_, _ = given.IsCyclic()
		_, _, _ = Size{given: given}.GPUBinding()
		_, _ = ParseDependencies(given.Value("dependency"))
		_, _ = ParseWarning(given.Value("signal"))
		ParseExport(given.Value("export"), func(string) (string, bool) { return "", false })
		Names{}.Expand(given.Value("output"))
		size, err := ReadSize(given)
		if err != nil {
			return
		}
		again, _ := ExpandHosts(FoldHosts(size.Hosts))
		require.Equal(t, size.Hosts, again)
		p, err := size.Place(testPool())
		if err != nil {
			return
		}
		share := size.ShareOn(p.Nodes)
		require.GreaterOrEqual(t, size.TasksOn(p.Nodes), p.Nodes)
		require.True(t, share.CPUs > 0 && slices.ContainsFunc(testPool(), func(h Host) bool { return h.Room.Holds(share) }), share)
	})
}
