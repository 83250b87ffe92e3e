package cli

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/jobfile"
	"muster/cmd/internal/cli/submit"
	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// submitText runs submit --dry-run with a job file on standard input.
func submitText(t *testing.T, text string, args ...string) (code int, out, errs string) {
	var stdout, stderr bytes.Buffer
	code = run(t.Context(), append([]string{"submit", "--dry-run", "-f", "-"}, args...), strings.NewReader(text), &stdout, &stderr)
	return code, stdout.String(), stderr.String()
}

func jobOf(t *testing.T, text string, args ...string) *musterv1.JobSpec {
	t.Helper()
	code, out, errs := submitText(t, text, append([]string{"-o", "json"}, args...)...)
	require.Equal(t, base.ExitDone, code, "%s\n%s", text, errs)
	req := &musterv1.SubmitJobRequest{}
	require.NoError(t, protojson.Unmarshal([]byte(out), req))
	return req.GetSpec()
}

// requireRole requires a role to have the world that submit makes of a command line.
func requireRole(t *testing.T, role *musterv1.RoleSpec, commandLine string) {
	t.Helper()
	code, out, errs := muster(t, strings.Fields("submit --dry-run -o json "+commandLine)...)
	require.Equal(t, base.ExitDone, code, errs)
	want := &musterv1.UpsertWorldRequest{}
	require.NoError(t, protojson.Unmarshal([]byte(out), want))
	want.Spec.World, want.Spec.Environment, want.Numbered = "", nil, false // the job has these
	got := &musterv1.UpsertWorldRequest{Spec: role.GetWorld(), Labels: role.GetLabels()}
	require.True(t, proto.Equal(want, got), "%v\n%v", want, got)
}

func pairsOf(labels []*musterv1.Label) map[string]string {
	pairs := map[string]string{}
	for _, label := range labels {
		pairs[label.GetKey()] = label.GetValue()
	}
	delete(pairs, "MUSTER_SUBMIT_DIR")
	return pairs
}

func TestJobFile_KeysAreFlags(t *testing.T) {
	t.Parallel()
	job := jobOf(t, `
command: [p, -x]
shape: [2, 3]
gpus: 1
cpus: 500m
memory: 1.5G
time: 1-12:00:00
warn: USR1@5m
restart: ALL
Max_Restarts: 010
give-up-on: [2, 64-65]
hang-after: [5m, start=20m]
watch-collectives: true
eviction: never
preemptible: yes
distinct-hosts: no
on: {gpu: h100}
needs: [fencing]
secret-env: [PATH]
label: [a=1, b=2]
env: A=b,c=d
`)
	require.Equal(t, "main", job.Roles[0].GetName())
	requireRole(t, job.Roles[0], "--shape 2,3 --gpus 1 --cpus 0.5 --memory 1536M --time 36h --warn USR1@5m --restart all --max-restarts 10 "+
		"--give-up-on 2,64,65 --hang-after 5m,start=20m --eviction never --preemptible --on gpu=h100 --needs fencing --secret-env PATH "+
		"--watch-collectives --label a=1,b=2 --env A=b,c=d -- p -x")
}

func TestJobFile_Defaults(t *testing.T) {
	t.Parallel()
	job := jobOf(t, `
name: a
after: [x]
command: [p]
procs: 4
time: 1h
restart: all
backoff: 2s-4s
standby: true
env: {A: top, B: top, C: top}
label: a=top,b=top
roles:
  plain:
  own: {command: [q], shape: 2x2, time: null, restart: never, env: [A=own, B=own], label: {b: own}, after: plain}
  whole: {on-failure: restart-job, max-restarts: 7, restart: never, replicas: 3, min-replicas: 0, after: {own: Live}}
  both: {on-failure: restart-job}
primary: [own, both]
`, "--name", "b", "--time", "2h", "--env", "B=typed", "--after", "y,z", "--after-any", "w", "--", "r")
	const inherited = "--procs 4 --time 2h --env A=top --env B=typed --env C=top --label a=top,b=top"
	requireRole(t, job.Roles[0], inherited+" --restart all --backoff 2s-4s --standby -- r")
	requireRole(t, job.Roles[1], "--shape 2,2 --env A=own --env B=own --env C=top --label a=top,b=own -- q")
	requireRole(t, job.Roles[2], inherited+" -- r")
	requireRole(t, job.Roles[3], inherited+" --restart all --backoff 2s-4s --standby -- r")
	job.Environment = nil
	for _, role := range job.Roles {
		role.World, role.Labels = nil, nil
	}
	want := &musterv1.JobSpec{}
	require.NoError(t, protojson.Unmarshal([]byte(`{"job": "b", "primary": ["own", "both"],
		"after": [{"name": "y"}, {"name": "z"}, {"name": "w", "anyEnd": true}],
		"roles": [{"name": "plain"}, {"name": "own", "after": [{"role": "plain", "until": "UNTIL_COMPLETED"}]},
			{"name": "whole", "replicas": 3, "minReplicas": 0, "jobRestarts": 7,
				"jobRestart": {"pauseNs": 2000000000, "maxPauseNs": 4000000000}, "after": [{"role": "own", "until": "UNTIL_LIVE"}]},
			{"name": "both", "jobRestarts": 3}]}`), want))
	require.True(t, proto.Equal(want, job), "%v", job)
}

func TestJobFile_TextStaysText(t *testing.T) {
	t.Parallel()
	role := jobOf(t, `
command: [p, 1.10, 010, 1e3, no, 12:30, 2026-01-02, "$(id); *", "${a.b}", ""]
env: {V: 1.10, on: off, N: 0x10, EMPTY: "", LINES: "a\nb"}
label: {query: "a,b=c", "no": 010}
`).Roles[0]
	require.Equal(t, []string{"1.10", "010", "1e3", "no", "12:30", "2026-01-02", "$(id); *", "${a.b}", ""}, role.World.Exec.Args)
	require.Equal(t, map[string]string{"V": "1.10", "on": "off", "N": "0x10", "EMPTY": "", "LINES": "a\nb"}, pairsOf(role.World.Exec.Variables))
	require.Equal(t, map[string]string{"query": "a,b=c", "no": "010"}, pairsOf(role.Labels))
}

const cleanJobFile = `name: rl
roles:
  a:
    command: |
      cd /😀
      run
    procs: 2
  b:
    command: [p]
    procs: 2
`

func TestJobFile_AsEditorsSaveIt(t *testing.T) {
	t.Parallel()
	wide := func(order binary.ByteOrder) string {
		encoded, err := binary.Append(nil, order, utf16.Encode([]rune("\ufeff"+cleanJobFile)))
		require.NoError(t, err)
		return string(encoded)
	}
	want := jobOf(t, cleanJobFile)
	require.Equal(t, []string{"-c", "cd /😀\nrun\n"}, want.Roles[0].World.Exec.Args)
	for name, text := range map[string]string{
		"CR LF":           strings.ReplaceAll(cleanJobFile, "\n", "\r\n"),
		"byte order mark": "\ufeff" + cleanJobFile,
		"UTF-16 LE":       wide(binary.LittleEndian),
		"UTF-16 BE":       wide(binary.BigEndian),
		"tabs":            strings.NewReplacer(": ", ":\t", "roles:\n", "roles:\t\n\t\n\t# note\n").Replace(cleanJobFile),
		"markers":         "---\n" + cleanJobFile + "---\n",
		"anchors": "x-a: &a {procs: 2, command: [p]}\nx-b: &b {procs: 3}\nname: rl\n" +
			`roles: {a: {<<: *a, command: "cd /😀\nrun\n"}, b: {<<: [*a, *b]}}`,
		"JSON": "\t{\"$schema\":\"s\",\n\t\"name\":\"rl\",\"procs\":2,\"time\":null,\n\t" +
			`"roles":{"a":{"command":"cd \/\ud83d\ude00\nrun\n"},"b":{"command":["p"]}}}`,
	} {
		got := jobOf(t, text)
		assert.True(t, proto.Equal(want, got), "%s: %v", name, got)
	}
}

// aliasBomb expands to a billion values.
func aliasBomb() string {
	text := "x-0: &a0 [a, a, a, a, a, a, a, a, a, a]\n"
	for i := range 8 {
		text += fmt.Sprintf("x-%d: &a%[1]d [%s]\n", i+1, strings.Repeat(fmt.Sprintf("*a%d,", i), 10))
	}
	return text
}

// badJobFiles has the beginning of the error of each file, after the name of the file.
var badJobFiles = map[string]string{
	"":                                     ": this is not a job file",
	"#!/bin/sh\npython3 a.py":              ":2: this is not a job file",
	"procs: 2":                             ": the command is missing",
	"command: []":                          ":1: the command is empty",
	"command: a\nporcs: 2":                 `:2: unknown key "porcs"; the nearest known key is procs`,
	"cmd: a":                               `:1: unknown key "cmd"; the nearest known key is command`,
	"roles:\n a:\n  replica: 2":            `:3: unknown key "replica"; the nearest known key is replicas`,
	"roles:\n a:\n  name: b":               ":3: name applies to the whole job",
	"roles:\n a:\n command: b":             `:3: role "command": give its keys`,
	"roles: [a]":                           ":1: roles: give a mapping",
	"roles:\n a:\n b: {command: c}":        `:2: role "a": the command is missing`,
	"command: a\nrestart: rank\nmpi: true": ":3: role main: a rank of an MPI program cannot start again alone",
	"command: a\nmpirun: true\nrestart: rank": ":2: role main: mpirun cannot replace",
	"wait: true":                                   ":1: wait is not a job file key",
	"procs: 1\ncommand: a\nprocs: 2":               `:3: "procs" is given twice, first in line 1`,
	"min-replicas: 1\nmin_replicas: 1":             `:2: "min_replicas" is given twice`,
	"roles:\n a:\n a:":                             `:3: "a" is given twice`,
	"{\"env\": {\"A\": 1,\n\"A\": 2}}":             `:2: "A" is given twice`,
	"command: a\nenv: [A=1, A=2]":                  `:2: --env: "A" is given twice`,
	"command: a\nprocs: many":                      `:2: procs "many": `,
	"command: a\nprocs: [1, 2]":                    ":2: procs: give a single value",
	"command: a\nprocs:":                           ":2: procs has no value",
	"command: a\ncwd: ~":                           ":2: cwd: in YAML, ~ means no value",
	"command: a\nenv:\n A:":                        `:3: env "A" has no value`,
	"command: a\nsecret-env: {A: b}":               ":2: secret-env: give a value or a list",
	"command: a\nreplicas: 0":                      `:2: replicas "0": give a whole number from 1`,
	"command: a\nmin-replicas: 2":                  ":2: role main needs at least 2 replicas",
	"command: a\nrestart: no":                      `:2: --restart "no": give never, rank or all`,
	"command: a\non-failure: again":                `:2: --on-failure "again": give stop, keep or restart-job`,
	"command: a\nupload: /no/where":                `:2: --upload "/no/where": there is no such directory`,
	"command: a\nnotify: nowhere":                  ":2: --notify: ",
	"command: a\nreplace: true":                    ":2: --replace needs --name",
	"command: a\nname: a/b":                        ":2: --name: invalid name",
	"command: a\nafter: ['']":                      ":2: --after: invalid name",
	"command: a\nprimary: b":                       `:2: the primary role "b" is unknown`,
	"command: a\narray: 0-1000000":                 `:2: --array "0-1000000": more than 1000000 tasks`,
	"command: a\narray: 1\nreplicas: 2":            ":2: the tasks of an array are independent",
	"command: a\nname: " + strings.Repeat("n", 60): ":2: the name is too long for its tasks or replicas",

	"command: c\nbackoff: 1s-2s\nroles:\n a:":                 `:2: role "a": --backoff needs --restart`,
	"command: c\nroles:\n a:\n  after: {b: live}":             `:4: role a waits for the unknown role "b"`,
	"command: c\nroles:\n a:\n b:\n  after: {a: up}":          `:5: role "b": after "a": "up" is not a valid state`,
	"command: c\nroles:\n a:\n  after: b\n b:\n  after: a":    ":6: the roles wait in a circle: a after b after a",
	"command: c\nroles:\n a:\n b:\n  command: c ${a.port}":    ":5: role b uses the address or port of a",
	"command: c\nroles:\n a.b:":                               `:3: role "a.b": use an ASCII letter`,
	"name: a\nroles:\n\ta:\n\t\tcommand: b":                   ":3: this line is indented with a tab",
	"name: a\ncommand: b\n\tprocs: 2":                         ":3: this line is indented with a tab",
	"name: a\nroles:\n  a:\n    procs: 1\n    gpus: 1\n   b:": ":6: did not find expected key",
	"name: a\ncommand: [a, ${b.port}]":                        ":2: did not find expected ',' or ']'; within [ ]",
	"name: a\ncommand: echo a: b":                             ":2: mapping values are not allowed",
	"name: a\ncommand: *b\nprocs: 1":                          ":2: unknown anchor 'b'",
	"name: a\ncommand: !env B":                                `:2: YAML reads "!env" as a tag`,
	"name: a\ncommand: caf\xe9":                               ": line 2 is not UTF-8",
	"name: a\ncommand: a\x01\nprocs: 1":                       ":2: control characters",
	"command: a\n---\ncommand: b":                             ":2: more text follows the first document",
	"```yaml\ncommand: a\n```":                                ":1: this is a Markdown code fence",
	"// note\n{\"command\": \"a\"}":                           ":2: mapping values are not allowed in this context; begin a comment with #",
	"// note\n{\"command\":\"a\"}":                            ":1: begin a comment with #",
	"command: a\n<<: b":                                       ":2: << merges mappings",
	"command: a\nenv: &e {<<: *e}":                            ":2: the alias *e expands too far",
	aliasBomb():                                               ":5: the alias *a3 expands too far",
}

func TestJobFile_Errors(t *testing.T) {
	t.Parallel()
	files := maps.Clone(badJobFiles)
	files["command: a\n"+strings.Repeat("#", 1<<20)] = ": the file has more than 1048576 bytes"
	files["x-a: &a "+strings.Repeat("a", 1<<16)+"\ncommand: ["+strings.Repeat("*a,", 100)+"]"] = ":2: the alias *a expands too far"
	files["command: "+strings.Repeat("[", 100)+strings.Repeat("]", 100)] = ":1: the file has more than"
	files["command: p "+strings.Repeat("a", 1<<16)] = ": the command: 65"
	for text, want := range files {
		code, out, errs := submitText(t, text)
		assert.Equal(t, base.ExitUsage, code, "%.200q", text)
		assert.Empty(t, out)
		assert.Contains(t, errs, "muster: standard input"+want, "%.200q", text)
	}
}

func TestJobFile_PathsAreRelativeToIt(t *testing.T) {
	here := t.TempDir()
	t.Chdir(here)
	require.NoError(t, os.MkdirAll("project/src", 0o700))
	text := "command: p\nprocs: 010\nroles: {a: , b: {cwd: src}, c: {upload: src}}"
	require.NoError(t, os.WriteFile("project/my job.yaml", []byte(text), 0o600))
	code, out, errs := muster(t, "submit", "--dry-run", "-f", "project/my job.yaml")
	require.Equal(t, base.ExitDone, code, errs)
	require.Regexp(t, `(?s)^Job: +my-job-NUMBER\n.*Directory: +HERE/project\n.*Directory: +HERE/project/src\n.*Upload: +HERE/project/src\n`,
		strings.ReplaceAll(out, here, "HERE"))
	require.Equal(t, `muster: warning: project/my job.yaml:2: procs "010" is read as 10, not as the octal form of 8`+"\n", errs)

	require.NoError(t, os.WriteFile("project/b.yaml", []byte("command: p"), 0o600))
	_, out, _ = muster(t, "submit", "--dry-run", "-f", "project/b.yaml", "--cwd", "typed")
	require.Contains(t, out, " "+here+"/typed\n")
	code, _, errs = muster(t, "submit", "-f", "missing.yaml")
	require.Equal(t, base.ExitUsage, code)
	require.Contains(t, errs, "missing.yaml: no such file")
}

func TestSubmit_DryRun(t *testing.T) {
	t.Setenv("PRIVATE_NAME", "hunter2")
	t.Setenv("KEY", "hunter2")
	const private = " --servers 127.0.0.1:1 --secret-env KEY --export ALL,B=hunter2 --notify https://example.org/hunter2 -- python3 trial.py"
	for flags, want := range map[string]string{
		"--procs 2":                    `(?s)^Job: +trial-NUMBER\nShape: +2\n.*Environment: +the submitter's.*Secret variable: +KEY\n`,
		"-a 5-9:2,1,3%2 --after-any x": `(?s)^Job: +trial-NUMBER\nArray: +1-9:2, at most 2 at once\nTasks: +5\nAfter: +x \(any end\)\nEnvironment: .*Role: +main\n`,
		"-o json":                      `"environment": \{\s+"variables": ""`,
		"-o json --after x":            `"environment": \{\s+"variables": ""`,
	} {
		code, out, errs := muster(t, strings.Fields("submit --dry-run "+flags+private)...)
		require.Equal(t, base.ExitDone, code, errs)
		require.Regexp(t, want, out)
		require.NotRegexp(t, "hunter2|aHVudGVyMg|PRIVATE_NAME", out+errs) // JSON has bytes in Base64
	}
}

func TestJobFile_ExamplesAreValid(t *testing.T) {
	t.Parallel()
	files, _ := filepath.Glob("../../../deploy/examples/*/job.yaml")
	require.NotEmpty(t, files)
	for _, file := range files {
		code, _, errs := muster(t, "submit", "--dry-run", "-f", file)
		require.Equal(t, base.ExitDone, code, errs)
	}
	page, err := os.ReadFile("../../../deploy/docs/reference/job-files.md")
	require.NoError(t, err)
	for _, example := range strings.Split(string(page), "```yaml\n")[1:] {
		if example, _, _ = strings.Cut(example, "```"); strings.Contains(example, "roles:") {
			jobOf(t, example)
		}
	}
}

func TestReference_JobSchema(t *testing.T) {
	t.Parallel()
	const path = "../../../deploy/docs/reference/job.schema.json"
	code, out, errs := muster(t, "job", "schema")
	require.Equal(t, base.ExitDone, code, errs)
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(out), 0o644))
	}
	copied, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, string(copied), out, "run: go test ./cmd/internal/cli -run TestReference_JobSchema -update")
}

// FuzzJobFile: a file gives a valid job, or a usage error that names the file.
func FuzzJobFile(f *testing.F) {
	f.Add(cleanJobFile)
	for text := range badJobFiles {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		cmd, args := submit.New(&base.Globals{}), []string{"--file", "-", "--export", "NONE"}
		cmd.SetIn(strings.NewReader(text))
		require.NoError(t, cmd.ParseFlags(args))
		plan, err := jobfile.Load(cmd, args, nil, io.Discard)
		if err == nil {
			require.Nil(t, fsm.ValidateJob(plan.Request.GetSpec()))
			_, err = proto.Marshal(plan.Request)
			require.NoError(t, err)
			return
		}
		require.ErrorAs(t, err, new(*parse.UsageError))
		require.Regexp(t, `^standard input(:\d+)?: `, err.Error())
	})
}
