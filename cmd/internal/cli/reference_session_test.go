package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/process"
)

// The programs of the session.
const (
	hello = `#!/bin/sh
echo "I am rank $RANK of $WORLD_SIZE"
`
	train = `#!/bin/sh
echo "rank $RANK of $WORLD_SIZE, learning rate $LR: $*"
trap 'echo "saved a checkpoint"' USR1
while sleep 1; do :; done
`
	eval = `#!/bin/sh
sleep 1
if [ ! -e data.txt ]; then
	echo "data.txt is not there" >&2
	exit 17
fi
`
)

// session runs every command against real servers and hosts, and records the examples. Readers see
// each command alone, so its prose cannot refer to that of another.
type session struct {
	*page
	servers map[string]*process.Program
	hosts   map[string]*process.Program
}

func (s *session) run() {
	s.write("train.sh", hello)
	s.write("srv/train/train.sh", train)
	s.write("srv/eval/eval.sh", eval)
	for _, part := range []func(){
		s.local, s.cluster, s.createWorlds, s.raftLog, s.startHosts, s.read, s.watch, s.restart, s.operateJobs, s.anyJob,
		s.batchJobs, s.slurmQueries, s.closeHosts, s.stopWorld, s.saveAndRestore, s.teams, s.settings, s.alarms, s.console,
		s.rejoin, s.transfer, s.migrateLog, s.recover, s.bench, s.access, s.allowances, s.stopSystem, s.members,
	} {
		part()
	}
	s.endBlock()
}

// local records the commands that need no server.
func (s *session) local() {
	s.command("version")
	s.runs("muster version")
	s.runs("muster version -o json")

	s.command("job schema")
	s.prose("[Job files](../job-files.md#check-a-file) shows how to configure your editor to use the schema.")
	s.runs("muster job schema > job.schema.json")

	s.command("run")
	s.runs("cat train.sh")
	s.sorted("muster run -n 8 -- ./train.sh")
	s.prose("The output above is sorted, but in practice the lines can appear in any order. If a rank fails, Muster stops the other\n" +
		"ranks. The command then exits with the failed rank's exit code, or with 128 plus the signal number if a signal killed\n" +
		"the rank:")
	s.onThisMachine(17, `muster run -n 2 -- sh -c 'test $RANK = 0 && exec sleep 1000; echo no data; exit 17'`)
	s.prose("By default, a name that you pass to `--world` can be used for only one job. This prevents a machine that joins late from\n" +
		"starting the job a second time. To rerun a job under the same name, for example after a requeue, add `--replace` on\n" +
		"all machines.")

	s.command("dev")
	dev, output := s.launch("muster dev", `^A cluster of 3 nodes(.*\n)+The console .*$`, "--port", s.port(), "--log-dir", s.t.TempDir())
	s.record("muster dev", output)
	require.Zero(s.t, dev.Stop())
}

// onThisMachine is exits for output that contains the name of this machine.
func (s *session) onThisMachine(want int, line string) {
	code, out := s.shell(line)
	require.Equal(s.t, want, code, out)
	s.record(line, regexp.MustCompile(`(rank \d+ on )\S+`).ReplaceAllString(out, "${1}node-a"))
	s.record("echo $?", fmt.Sprintln(code))
}

func (s *session) cluster() {
	s.command("server")
	for _, name := range []string{"n1", "n2", "n3"} {
		s.server(name)
	}
	s.export("127.0.0.1:7380,127.0.0.1:7381,127.0.0.1:7382")
	s.prose("To move a node to another address, start it with the new address in `--peers`. The other nodes learn the new address\n" +
		"automatically. If a server's disk does not respond for 10 seconds, the server exits with code 5 so that another node can\n" +
		"take over as leader. Run the server under a supervisor, such as systemd, that restarts it.")

	s.lead("n1")
	s.command("status")
	s.until("muster status", settled)

	s.command("debug")
	s.prose("[Report a bug](../../runbooks/bug-report.md) lists the files in the archive.")
	s.runs("muster debug --node n1 --duration 1s report.tar.gz")
	s.runs("muster debug --node n1 --profile heap heap.pprof")
	s.hidden(func() { s.runs("rm report.tar.gz heap.pprof") })

	s.command("setup server")
	s.prose("[Install a cluster](../../guides/install.md) describes the complete procedure.")
	s.runs("muster setup server --node n2 --peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3 --dry-run -- --log-store wal")
	s.command("setup host")
	s.runs("muster setup host --dry-run -- --label partition=gpu --check 'nvidia-smi -L'")

	s.command("health")
	s.runs("muster health 127.0.0.1:7380")
	s.until("muster health --ready 127.0.0.1:7381", func(out string) bool { return out == "ok\n" })
}

// server starts a node with the data that it has.
func (s *session) server(name string) {
	// The timeout keeps the leader on a busy machine. The other flags are for the example of an alarm.
	program, output := s.launch(serverLine(name), listening,
		"--election-timeout", "2s", "--lease", "10s", "--delivery-timeout", "10s")
	s.servers[name] = program
	s.record(serverLine(name)+" &", output)
}

const listening = `^.*listening: .*$`

func serverLine(name string) string {
	return "muster server --node " + name + " --peers n1=127.0.0.1:7380,n2=127.0.0.1:7381,n3=127.0.0.1:7382 --data-dir /var/lib/muster/" + name
}

// lead makes a node the leader, once all have the same state.
func (s *session) lead(name string) {
	leads := regexp.MustCompile(`(?m)^(n\d) +leader `)
	for deadline := time.Now().Add(scriptTimeout); ; time.Sleep(50 * time.Millisecond) {
		_, out := s.shell("muster status")
		leader := leads.FindStringSubmatch(out)
		if leader != nil && leader[1] == name {
			return
		}
		require.True(s.t, time.Now().Before(deadline), "waited for %s to lead\n%s", name, out)
		if leader != nil && settled(out) {
			code, out := s.shell("muster cluster transfer-leader " + name)
			require.Zero(s.t, code, out)
		}
	}
}

// settled reports whether three healthy nodes have the same state.
func settled(status string) bool {
	rows := regexp.MustCompile(`(?m)^n\d +(?:leader|follower) .* ([0-9a-f]{12}) +0 +v\S+ +-$`).FindAllStringSubmatch(status, -1)
	return len(rows) == 3 && rows[0][1] == rows[1][1] && rows[1][1] == rows[2][1] && !strings.Contains(status, "Alarms")
}

func (s *session) createWorlds() {
	s.command("world create")
	s.runs("cat /srv/train/train.sh")
	s.runs("muster world create train --procs 4 --procs-per-host 2 --label team=vision --env LR=0.1 --cwd /srv/train -- ./train.sh --epochs 3")
	s.runs("muster world create grid --shape 2,3 --lease 3s --report-interval 500ms --label team=vision")
	s.prose("If a world with the same name already exists but has a different specification, the command fails:")
	s.exits(1, "muster world create grid --shape 3,3")

	s.command("world label")
	s.runs("muster world label train owner=ada")
	s.exits(1, "muster world label train team=audio")

	s.command("explain")
	s.prose("In this example, the job `train` has just been created, and the pool does not have any hosts yet:")
	s.runs("muster explain train")
}

func (s *session) startHosts() {
	s.command("host")
	for _, name := range []string{"a", "b"} {
		s.host(name)
	}
	s.prose("A pending world starts as soon as the pool has enough free slots for it.\n" +
		"[Environment](../environment.md) lists the environment variables that each rank receives.")

	s.command("world wait")
	s.runs("muster world wait train --for live --timeout 10m")
	s.prose("If the timeout expires, the command exits with code 4:")
	s.exits(4, "muster world wait grid --for live --timeout 3s")
}

func (s *session) host(name string) {
	line := fmt.Sprintf("muster host --machine node-%s --slots 2 --advertise 10.0.0.%d --state-dir /var/lib/muster/%s", name, name[0]-'a'+1, name)
	program, output := s.launch(line, `^.* joined: .*$`, "--devices=")
	s.hosts[name] = program
	s.record(line+" &", output)
}

func (s *session) read() {
	s.command("hosts")
	s.runs("muster hosts")
	s.command("ps")
	s.runs("muster ps train")
	s.runs("muster ps train/0")
	s.command("world list")
	s.runs("muster world list")
	s.runs("muster world list --mine")
	s.command("world get")
	s.runs("muster world get train")
	s.command("view")
	s.runs("muster view --world train --label team=vision")
	s.command("logs")
	s.until("muster logs train/1", matches("learning rate"))
	s.until("muster logs train -n 1", matches(`(.*learning rate.*\n){4}`))
	s.command("stats")
	s.runs("muster stats train -o csv > train.csv")
	s.runs("head -1 train.csv")
	s.hidden(func() { s.runs("rm train.csv") })
	s.command("shell")
	s.runs("muster shell --cpus 8 --memory 32G --dry-run 2>&1 | grep 'per rank'")
	s.command("exec")
	s.runs("muster exec train/1 -- printenv RANK LR")
	s.runs("muster exec train --all --parallel 1 -- ls")
	s.command("ssh-config")
	s.runs("muster ssh-config > jobs.conf")
	s.hidden(func() { s.runs("rm jobs.conf") })
	s.command("forward")
	forward, leads := s.launch("muster forward train/1 0:8888", " leads to .*")
	forward.Stop()
	s.record("muster forward train/1 0:8888", "muster: http://127.0.0.1:41873"+leads)
	s.command("world dump")
	s.until("muster world dump train/1", matches(`(?s)\(train.sh\): sleeping.*\(sleep\): sleeping`))
	s.command("world signal")
	s.runs("muster world signal train USR1")
	s.until("muster logs train/1", matches("saved"))
}

// watch reads the events after the number that view prints.
func (s *session) watch() {
	s.command("watch")
	s.prose("To avoid missing events, first list the worlds with `muster view`. Then pass the number that follows `as of number` in\n" +
		"the output to `--from`:")
	s.runs("muster view --world grid")
	_, rest, _ := strings.Cut(s.last, "as of number ")
	number := stateNumber.FindString(rest)
	require.NotEmpty(s.t, number, s.last)
	s.runs("muster world create eval --procs 1 --on-failure keep --cwd /srv/eval -- ./eval.sh")
	s.hidden(func() { s.host("c") })
	s.until("muster watch eval -o json --from "+number+" --timeout 2s", matches(`"KIND_WORLD_STATUS".*STATUS_UNHEALTHY`))
	s.prose("`wall_ms` is the time of the event as a Unix timestamp in milliseconds. `ranks` is a packed encoding of `rank_list`. If an\n" +
		"event affects a very large number of ranks, it lists only the lowest ranks, and `more_ranks` is the number of ranks that\n" +
		"were omitted.")
	s.prose("With `--exec`, your shell command runs once for each event, and receives the event's JSON line on stdin. Muster can also\n" +
		"post events to a webhook: see [Notifications](../../guides/monitoring.md#webhooks).")
}

// restart restarts a failed rank after its problem is solved.
func (s *session) restart() {
	s.command("world restart")
	s.prose("In this example, the only rank of the world `eval` has failed, and `muster explain` shows why. After you fix the cause,\n" +
		"you can restart the rank:")
	s.runs("cat /srv/eval/eval.sh")
	s.runs("muster explain eval/0")
	s.runs("touch /srv/eval/data.txt")
	s.runs("muster world restart eval")
	s.runs("muster world wait eval --for completed")

	s.command("world history")
	s.prose("In this example, the only rank of the world `eval` failed, was restarted, and then completed:")
	s.runs("muster world history eval")

	s.command("world run-again")
	s.prose("After a world has ended, Muster keeps the result of each rank, as well as everything required to run the world again:")
	s.runs("muster ps eval")
	s.runs("muster world run-again eval")
	s.runs("muster world wait eval --for completed")

	s.command("submit")
	s.runs("cat train.sh")
	s.sorted("muster submit --wait --procs 2 -- ./train.sh 2>/dev/null")
	s.prose("Without `--wait`, the command prints the job's name and returns immediately. For details, see\n" +
		"[the guide to submitting jobs](../../guides/submit.md).")
	s.runs("muster submit --name baseline --export PATH,LR=0.1 -- ./train.sh")
	s.hidden(func() { s.runs("muster world wait baseline --for completed") })
}

// closeHosts keeps work away from a host, and then ends what runs there.
func (s *session) closeHosts() {
	s.command("cordon")
	s.runs(`muster cordon node-c --reason "new disk"`)
	s.prose("If not enough hosts are available, a new world waits in the queue indefinitely. `muster explain` shows how much capacity\n" +
		"the world is waiting for:")
	s.runs("muster world create sweep --procs 2 --priority 5 -- sleep 1000")
	s.runs("muster explain sweep")
	s.command("queue")
	s.prose("In this example, the job `sweep` requires two slots, but the only free host is cordoned:")
	s.runs("muster queue")
	s.command("uncordon")
	s.runs("muster uncordon node-c")
	s.hidden(func() { s.runs("muster world wait sweep --for live") })
	s.command("world update")
	s.runs("muster world update sweep -- sleep 2000")
	s.until("muster world get sweep", matches(`Status: +Live(?s:.*)sleep 2000`))
	s.runs("muster world update sweep --time 8h")
	s.command("drain")
	s.prose("In this example, the world `sweep` is running on `node-c`. The world does not have a restart policy, so the drain\n" +
		"waits for it, unless you add `--yes`:")
	s.runs(`muster drain node-c --no-wait --reason "new disk"`)
	s.runs("muster drain node-c --yes --grace 5m")
	s.runs("muster hosts node-c")
	require.Zero(s.t, s.hosts["c"].Stop())
	s.command("remove-host")
	s.runs("muster remove-host node-c")
}

func (s *session) stopWorld() {
	s.command("world stop")
	s.runs(`muster world stop train --reason "new data" --grace 10s --wait`)
	s.prose("You can still inspect a world after it has ended:")
	for _, name := range []string{"a", "b"} {
		require.Zero(s.t, s.hosts[name].Stop())
	}
	s.runs("muster world list --ended")
}

func (s *session) saveAndRestore() {
	s.command("state save")
	s.runs("muster state save muster.state")
	s.command("state verify")
	s.runs("muster state verify muster.state")
	s.command("state inspect")
	s.runs("muster state inspect muster.state")
	s.command("world delete")
	s.runs("muster world delete eval")
	s.exits(1, "muster world get eval")
	s.command("state diff")
	s.prose("In this example, the world `eval` was deleted after the state file was saved:")
	s.exits(1, "muster state diff muster.state")
	s.command("state restore")
	s.prose("In a terminal, the command shows its plan and asks for confirmation. In a script, use `--plan` to show the plan, and then\n" +
		"`--yes` to restore the state:")
	s.runs("muster state restore muster.state --plan")
	s.runs("muster state restore muster.state --yes")
	s.prose("The world `eval`, which was deleted after the state file was saved, has been restored:")
	s.runs("muster world list --ended")
	s.prose("The leader validates the entire file before it changes anything. A running `muster run` command exits if its world is not\n" +
		"in the file.")
}

func (s *session) teams() {
	s.command("team set")
	s.runs("muster team set vision --gpus 64 --max-gpus 128 --weight 2 --default-time 12h --max-time 7d")
	s.runs("muster team set vision --default-cpus-per-gpu 8 --default-memory-per-gpu 60G --default-memory-per-cpu 4G")
	s.runs("muster team set vision --max-gpus none")
	s.command("team list")
	s.runs("muster team list")
	s.command("team delete")
	s.runs("muster team delete vision")

	s.command("usage")
	s.prose("The worlds in this example do not belong to a team, and their hosts do not have GPUs:")
	s.runs("muster usage --since 30d")
}

// allowances follows access, whose list of identities would otherwise have bob.
func (s *session) allowances() {
	s.command("team allow")
	s.runs("muster access add bob --role user --team vision > bob.invitation")
	s.runs("muster team allow vision bob --max-gpus 16 --priority 10 --for 7d")
	s.runs("muster team allow vision bob --remove")
}

func (s *session) settings() {
	s.command("cluster settings")
	s.runs("muster cluster settings")
	s.command("cluster set")
	s.runs("muster cluster set lease=20s delivery-timeout=20s")
	s.prose("The command rejects a value that conflicts with another setting:")
	s.exits(1, "muster cluster set lease=1m")
}

func (s *session) alarms() {
	s.command("alarm list")
	s.prose("In this example, the settings were changed with `muster cluster set lease=20s delivery-timeout=20s`. Each server that was\n" +
		"started with different values raises an alarm:")
	s.until("muster alarm list", func(out string) bool {
		return strings.Count(out, "\n") == 3 && strings.Count(out, "its flags differ from the cluster settings") == 3
	})
	s.hidden(func() { s.runs("muster cluster set lease=10s delivery-timeout=10s") })
	s.prose("The alarms clear when the servers' flags match the cluster settings again:")
	s.until("muster alarm list", matches(`^No alarms`))
	s.command("alarm release")
	s.prose("The command fails if lease expiry is not currently suspended:")
	s.exits(1, "muster alarm release")
}

// rejoin replaces n2 after the loss of its disk.
func (s *session) rejoin() {
	s.command("cluster rejoin")
	s.prose("In this example, the server `n2` has lost its disk, and is started with an empty data directory:")
	s.servers["n2"].Kill()
	require.NoError(s.t, os.RemoveAll(filepath.Join(s.dir, stateDir, "n2")))
	s.server("n2")
	s.until("muster alarm list", func(out string) bool { // all three nodes have noticed
		return strings.Count(out, "\n") == 3 && strings.Count(out, "is empty and in no cluster") == 2 && strings.Contains(out, "seen on n1 and n3")
	})
	s.runs("muster cluster rejoin n2 --timeout 1m")
	s.until("muster alarm list", matches(`^No alarms`))
}

func (s *session) console() {
	s.command("ui")
	code, out := s.shell("muster ui --print")
	require.Zero(s.t, code, out)
	s.record("muster ui --print", regexp.MustCompile(`mb1-\w+`).ReplaceAllString(out, "mb1-…"))
}

func (s *session) transfer() {
	s.command("cluster transfer-leader")
	s.lead("n1")
	s.runs("muster cluster transfer-leader n3")
	s.runs("muster cluster transfer-leader n1")
	s.runs("muster cluster transfer-leader n1")
	s.command("cluster upgrade-check")
	s.runs("muster cluster upgrade-check --timeout 1m")
}

// raftLog shows fixed indexes, terms and times, since the real ones depend on ticks and elections.
func (s *session) raftLog() {
	s.command("cluster log")
	const line = "muster cluster log | grep -e INDEX -e upsert-world"
	code, out := s.shell(line)
	require.Zero(s.t, code, out)
	row := 0
	s.record(line, regexp.MustCompile(`(?m)^\d+ +\d+ +\S+ +\S+ +`).ReplaceAllStringFunc(out, func(string) string {
		row++
		return fmt.Sprintf("%-7d  2     2026-11-23T09:30:00.000Z  %-12s  ", 10+row, "root@n1")
	}))
}

func (s *session) migrateLog() {
	s.command("server migrate-log")
	s.lead("n1")
	require.Zero(s.t, s.servers["n3"].Stop())
	s.prose("In this example, the server `n3` has already been stopped:")
	s.runs("muster server migrate-log --data-dir /var/lib/muster/n3 --to wal")
	program, output := s.launch(serverLine("n3")+" --log-store wal", listening, "--election-timeout", "2s")
	s.servers["n3"] = program
	s.record(serverLine("n3")+" --log-store wal &", output)
}

// recover saves the state of a stopped server.
func (s *session) recover() {
	s.command("server recover")
	require.Zero(s.t, s.servers["n3"].Stop())
	const line = "muster server recover --data-dir /var/lib/muster/n3 --save recovered.state"
	code, out := s.shell(line)
	require.Zero(s.t, code, out)
	s.record(line, regexp.MustCompile(`number \d+`).ReplaceAllString(out, fmt.Sprint("number ", firstNumber))) // it may or may not have appeared before
	s.prose("Without `--save`, the command turns the server into a single-node cluster. For the complete procedure, see the\n" +
		"[runbook](../../runbooks/majority-lost.md).")
	s.command("server accept-loss")
	s.prose("The command has no effect unless the server is [in doubt](../../runbooks/damaged-files.md#a-server-is-in-doubt), which\n" +
		"means that it may have lost its last write:")
	s.runs("muster server accept-loss --data-dir /var/lib/muster/n3")
	s.servers["n3"], _ = s.launch(serverLine("n3")+" --log-store wal", listening, "--election-timeout", "2s")
}

// bench runs short measurements. Their figures differ each time, so the page shows zeros.
func (s *session) bench() {
	s.command("bench joins")
	s.measured("muster bench joins --callers 1 --duration 1s")
	s.command("bench reports")
	s.measured("muster bench reports --sessions 10 --duration 1s")
	s.command("bench failover")
	s.measured("muster bench failover --mode transfer --trials 1")
}

// measured shows the output of a measurement with zeros instead of its figures.
func (s *session) measured(line string) {
	s.prose("The results depend on the machine, so this example shows zeros instead of real measurements:")
	code, out := s.shell(line)
	require.Zero(s.t, code, out)
	for _, r := range [][2]string{
		{`(?m)^without .*\n`, ""}, // appears only if the disk was slow
		{`(?m)(^  < .*\n)+`, "  <   0ms ######################################## 0\n"},
		{`\d+( (?:joins|reports) per second: )\d+`, "0${1}0"}, {`\d+ (writes|ms later)`, "0 $1"}, {`\d+\.\d+`, "0.0"}, {`: n\d, `, ": n1, "}, {`(?m)  +(\S)`, "  $1"},
	} {
		out = regexp.MustCompile(r[0]).ReplaceAllString(out, r[1])
	}
	s.record(line, out)
}

func (s *session) stopSystem() {
	s.command("stop")
	s.runs(`muster stop --all --reason "power outage" --wait`)
	s.exits(1, "muster world create later --procs 1")
	s.command("start")
	s.runs("muster start")
	s.runs("muster world create later --procs 1")
}

func (s *session) members() {
	s.command("cluster members")
	s.lead("n1")
	s.until("muster cluster members", matches(`n1 .* leader(.* yes +\d+ +\d.*\n){3}\n.* 1 more`))
	s.command("cluster replace")
	s.prose("First, start the new server on another machine with `muster server --node n4 --join 127.0.0.1:7380`. Then replace the\n" +
		"old server:")
	s.launch("muster server --node n4 --join 127.0.0.1:7380 --data-dir /var/lib/muster/n4", "joined a cluster",
		"--listen", "127.0.0.4:"+s.port(), "--election-timeout", "2s")
	s.runs("muster cluster replace n2 --with n4")
	s.command("cluster remove")
	s.runs("muster cluster remove n3")
}
