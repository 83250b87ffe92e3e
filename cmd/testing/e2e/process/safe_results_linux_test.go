package process

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// Each test here holds that a default loses no result, and then runs the changelog's upgrade step.

// python runs a program with the package of this tree, and returns its output.
func (u *batchUser) python(program string) string {
	u.t.Helper()
	tree, err := filepath.Abs("../../../../deploy/python")
	require.NoError(u.t, err)
	u.write("client.py", "import muster\nwith muster.Client() as c:\n    "+program)
	return u.sh(fmt.Sprintf("PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=%s %s client.py", tree, grpcPython(u.t.(*testing.T))))
}

func TestDefaults_AScriptRunsAsSubmitted(t *testing.T) {
	need.RealTime(t)
	needPython(t)
	t.Parallel()
	p := newBatchPool(t, 1)
	const version = "#!/bin/sh\necho %s $(cat \"$(dirname \"$0\")/data\") >>out"

	for name, submit := range map[string]string{
		"path": "bin/job.sh", "shell": "-- sh bin/job.sh", "array": "--array 0 bin/job.sh", "bare": "--export NONE bin/job.sh",
		"link": "-- links/job.sh", "wrapped": "-- env A=1 bin/job.sh",
	} {
		t.Run(name, func(t *testing.T) {
			u := p.user(t)
			u.sh("mkdir bin links; ln -s ../bin/job.sh links/job.sh; echo other | tee bin/data >links/data")
			u.sh("echo beside >" + map[bool]string{false: "bin", true: "links"}[name == "link"] + "/data")
			u.write("bin/job.sh", fmt.Sprintf(version, "first")+"; exit 1")
			u.sh("muster submit --hold --name " + name + " " + submit)
			u.write("bin/job.sh", fmt.Sprintf(version, "second"))
			u.sh(fmt.Sprintf("muster release %s; muster wait %[1]s; muster again %[1]s; muster wait %[1]s", name))
			require.Equal(t, "first beside\nsecond beside\n", u.read("out"), "again takes the present file")
			require.Equal(t, "data\njob.sh", u.sh("ls -A bin"))
		})
	}

	t.Run("each role has its own, and Python finds its modules", func(t *testing.T) {
		u := p.user(t)
		u.sh("mkdir src; echo 'word = \"imported\"' >src/module.py")
		u.write("job.yaml", "name: roles\nhold: true\nroles:\n  a: {command: [python3, -u, src/a.py]}\n  b: {command: [sh, b.sh]}")
		u.write("src/a.py", "import module\nprint(module.word, 'a')")
		u.write("b.sh", "echo b")
		u.sh("muster submit -f job.yaml; echo 'exit(1)' >src/a.py; rm b.sh; muster release roles; muster wait roles")
		require.Equal(t, "[a-0/0] imported a\n[b-0/0] b", u.sh("muster logs roles"))
	})

	t.Run("a loop of edits on an idle pool", func(t *testing.T) {
		u := p.user(t)
		u.sh(`for i in 1 2 3 4; do printf 'import time\ntime.sleep(0.1)\nprint(%s, file=open("out", "a"))' $i >train.py
			muster submit --name edit-$i train.py; done
			for i in 1 2 3 4; do muster wait edit-$i; done`)
		require.Equal(t, "1 2 3 4", u.sh("sort out | xargs"))
	})

	t.Run("an unchanged file keeps its name", func(t *testing.T) {
		u := p.user(t)
		u.write("job.sh", "#!/bin/sh\nbasename $0")
		require.Equal(t, "job.sh", u.sh("muster submit --wait job.sh"))
	})

	t.Run("from Python", func(t *testing.T) {
		u := p.person(t, "ann", "vision")
		u.write("job.sh", "#!/bin/sh\necho first")
		u.python(`c.submit(["sh", "job.sh"], name="sdk", hold=True); c.submit(["nice", "-n", "1", "./job.sh"], name="nice", hold=True)`)
		u.sh("echo 'echo second' >job.sh; for job in sdk nice; do muster release $job; muster wait $job; done")
		require.Equal(t, "first\nfirst", u.sh("muster logs sdk/0; muster logs nice/0"))

		u.write("sweep.sh", "#!/bin/sh\n#SBATCH -J x --array=1-3\ntrue")
		require.Contains(t, u.python("try: c.submit(['./sweep.sh'])\n    except ValueError as error: print(error)"), "muster sbatch")
	})

	t.Run("the upgrade step", func(t *testing.T) {
		u := p.user(t)
		u.write("job.sh", "echo first")
		u.sh("muster submit --hold --name late --store-script=false job.sh; echo 'echo second' >job.sh; muster release late; muster wait late")
		require.Equal(t, "second", u.sh("muster logs late/0"))
	})
}

func TestDefaults_OutputStaysWithTheHistory(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 0, "--ended-worlds", "5")
	host := p.addHost(t, "a", "--log-bytes", "64K")
	p.joined(host.Program)
	admin, ann, bob := p.user(t), p.person(t, "ann", "vision"), p.person(t, "bob", "vision")
	logsOf := func(world string) []string {
		dirs, _ := filepath.Glob(filepath.Join(string(host.stateDir), "logs", world, "*", "0.log"))
		return dirs
	}

	var want []string
	for i := range 140 {
		want = append(want, fmt.Sprintf("[%d/0] result %[1]d", i))
	}
	followed := ann.sh(`muster submit --wait --name sweep --gpus 0 --array 0-139 -- sh -c 'echo result $MUSTER_ARRAY_INDEX'`)
	require.ElementsMatch(t, want, strings.Split(followed, "\n"))
	ann.sh("muster submit --wait --name long -- seq 100000 >/dev/null")
	ann.fails("", `muster submit --wait --name twice --restart all --max-restarts 1 --backoff 0s -- sh -c 'echo run $MUSTER_ATTEMPT; exit 1'`)
	requireOutput := func() {
		t.Helper()
		require.ElementsMatch(t, want, strings.Split(ann.sh("muster logs sweep"), "\n"))
		require.Equal(t, "[0] result 3", ann.sh("muster logs sweep-3"))
		require.Equal(t, "140 sweep-0", ann.python(`lines = list(c.logs("sweep")); print(len(lines), lines[0].world)`))
		require.Equal(t, "result 3", ann.python(`print(*c.logs("sweep-3"))`))
		long := ann.sh("muster logs long/0")
		require.True(t, strings.HasPrefix(long, "1\n2\n3\n") && strings.HasSuffix(long, "\n100000"), "the beginning and the end stay")
		require.Less(t, len(long), 3<<16)
		require.Equal(t, "100000", ann.sh("muster logs long/0 -n 1"))
		bob.fails("only its owner ann", "muster logs sweep-3")
	}
	requireOutput()
	require.Regexp(t, `(?s)^1\n2\n.*skipped \d+ bytes.*\n100000$`, ann.sh("muster logs long/0 --state-dir "+string(host.stateDir)))

	admin.must("cluster", "set", "retention=1s")
	ann.awaitOutput("true", `muster jobs sweep --since 1h -o json | grep -i 'only_\?history'`)
	admin.must("cluster", "transfer-leader")
	requireOutput()
	require.Equal(t, "run 1\nrun 2", ann.sh("muster logs twice/0"))

	other := p.addHost(t, "b")
	p.joined(other.Program)
	other.Stop()
	require.Contains(t, ann.sh("muster logs sweep 2>&1 >/dev/null"), "such as b, so files may be missing")

	admin.must("cluster", "set", "history=1s")
	p.Eventually("the logs leave with the history", func() bool { return len(logsOf("sweep-*"))+len(logsOf("long")) == 0 })
}

func TestDefaults_ResultsInAnUploadStay(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1)
	u := p.user(t)
	u.sh("mkdir -p project/src project/.aws; cd project; echo code >src/a; echo old >notes")
	u.sh("cd project; echo KEY=planted | tee .env .env.example prod.env .aws/credentials")
	whereIs := func(name string) string {
		t.Helper()
		found := regexp.MustCompile(`has written are on host \S+, in (\S+)`).FindStringSubmatch(u.sh("muster explain " + name))
		require.NotNil(t, found, name)
		return found[1]
	}
	said := u.sh("muster submit --wait --name train --upload project -- sh -c 'mkdir out; echo w >out/model.pt; echo new >notes' 2>&1")
	require.Contains(t, said, `".env" is not uploaded`)
	u.sh("muster submit --wait --name sweep --array 0-1 --upload project -- touch result")
	u.sh("echo '!.env' >project/.musterignore; muster submit --wait --name reads --upload project -- grep -q planted .env")
	require.NotContains(t, u.sh("muster explain reads"), "has written")
	files, ofTask := whereIs("train"), whereIs("sweep")
	require.Equal(t, ".env.example notes out/model.pt src/a", u.sh("cd "+files+"; find . -type f -printf '%P\\n' | sort | xargs"))

	u.sh("muster submit --wait --name twice --upload project -- touch result")
	first, number := whereIs("twice"), u.sh(`muster world get twice -o json | sed -nE 's/.*"generation": *"?([0-9]+).*/\1/p' | head -1`)
	u.sh("muster again twice; muster wait twice")
	u.fails(first, "muster explain "+number)

	u.must("cluster", "set", "retention=1s")
	u.awaitOutput("^notes out/model.pt\n$", "cd "+files+"; find . -type f -printf '%P\\n' | sort | xargs")
	require.NoError(t, os.RemoveAll(filepath.Join(string(p.hosts[batchHostPrefix+"1"].stateDir), "logs", "train")))
	u.awaitOutput("^$", "ls -d "+filepath.Dir(files)+"/../reads.*")
	require.Equal(t, files, whereIs("train"))
	require.Equal(t, ofTask, whereIs("sweep-0"))
	require.FileExists(t, filepath.Join(files, "out", "model.pt"))

	u.must("cluster", "set", "history=1s")
	u.awaitOutput("^$", "ls -d "+files+" "+ofTask)
}

func TestDefaults_VariablesAreEncrypted(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	p := newBatchPool(t, 1)
	u := p.user(t)
	const create = "muster world create w --procs 1 --restart all --cwd $PWD --env A=planted-1 --env B=planted-2 " +
		"-- sh -c 'echo $A $B >>seen; exec sleep 600'"
	u.sh(create + "; " + create)
	u.sh("muster submit --wait --name many --array 0-1 --env A=planted-3 $(seq -f '--env V%g=x' 100) -- sh -c 'echo $A >>tasks'")
	u.awaitText("seen", "planted-1 planted-2\n")
	u.sh("muster world update w --env A=planted-4 --unset-env B")
	u.awaitText("seen", "planted-4\n")
	require.Contains(t, u.sh("muster world get w"), "A=planted-4")
	require.Contains(t, u.sh("muster job get many -o json"), "planted-3")
	require.Equal(t, "planted-3\nplanted-3\n", u.read("tasks"))

	u.sh("muster state save backup")
	stored := []string{"backup"}
	for _, n := range p.Servers {
		stored = append(stored, n.Dir)
	}
	require.Empty(t, u.sh("grep -rla planted- "+strings.Join(stored, " ")+" || true"))
	u.sh("muster state restore --yes backup; muster world restart w")
	require.Contains(t, u.sh("muster world get w"), "A=planted-4")
}
