package compat

import (
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// addKeys adds the path and the type of each value in a sequence of JSON documents, such as
// "muster hosts: .hosts[].name string".
func addKeys(found surface, source, text string) {
	var add func(path string, value any)
	add = func(path string, value any) {
		switch value := value.(type) {
		case map[string]any:
			found.add("%s: .%s object", source, path)
			for key, inner := range value {
				add(strings.TrimPrefix(path+"."+key, "."), inner)
			}
		case []any:
			found.add("%s: .%s array", source, path)
			for _, inner := range value {
				add(path+"[]", inner)
			}
		case string:
			found.add("%s: .%s string", source, path)
		case float64:
			found.add("%s: .%s number", source, path)
		case bool:
			found.add("%s: .%s boolean", source, path)
		}
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	for document := any(nil); decoder.Decode(&document) == nil; document = nil {
		add("", document)
	}
}

// field returns the text at a path of a JSON document. Of an array it takes the last element.
func field(t *testing.T, document string, path ...string) string {
	t.Helper()
	var value any
	require.NoError(t, json.Unmarshal([]byte(document), &value), document)
	for _, key := range path {
		if array, ok := value.([]any); ok && len(array) > 0 {
			value = array[len(array)-1]
		}
		object, _ := value.(map[string]any)
		value = object[key]
	}
	text, _ := value.(string)
	require.NotEmpty(t, text, "the releases have the key %s: %s", strings.Join(path, "."), document)
	return text
}

// A tour runs each command that prints JSON, in a state that fills as many keys as possible.
type tour struct {
	*site
	found surface
}

// show adds the keys that a command prints, under its name without the arguments. It repeats a
// command that prints nothing, since the cluster may not be ready for it yet.
func (o tour) show(name, arguments string, more ...string) string {
	o.t.Helper()
	var r result
	eventually(func() bool {
		r = o.run("-o json --timeout 1m "+name+" "+arguments, more...)
		return r.out != "" || r.code == usageError || o.t.Failed()
	})
	assert.NotEmpty(o.t, r.out, "muster %s %s printed JSON in the releases: %s", name, arguments, r.errs)
	addKeys(o.found, "muster "+name, r.out)
	return r.out
}

func observeJSON(t *testing.T, p product, _ []string) surface {
	// With --lease, a change of that setting raises an alarm.
	o := tour{startCluster(t, p, 3, "--report-interval 200ms --lease 10s"), surface{}}
	watched := tour{startCluster(t, p, 1, ""), o.found} // apart, so that no other step sees its job
	watched.startSlowJob(p)
	agent := o.startHost("a")
	o.must("state save empty.state")
	o.show("team set", "vision --gpus 1 --max-gpus 2 --slots 1 --max-slots 2 --weight 2 --default-time 1m --max-time 1h")
	o.show("team set", "vision --max-gpus-per-user 1 --max-slots-per-user 1 --stop-idle-after 1h")
	o.show("team set", "vision --default-cpus-per-gpu 2 --default-memory-per-gpu 1G --default-memory-per-cpu 1G")
	o.failedWorld()
	o.array()
	o.roles()
	o.liveWorld()
	o.sharing()
	o.anyJob()
	o.heldJob()
	o.show("links", "slurm-bin")
	o.show("setup server --dry-run", "--force --node n1 --peers n1=127.0.0.1")
	o.show("setup host --dry-run", "--force")
	o.images()
	o.gpus()
	o.access()
	watched.slowJob()
	watched.must("cancel slow --wait")
	watched.slurmQueries()
	watched.forecast()
	o.files()
	o.show("bench joins", "--callers 1 --duration 100ms")
	o.show("bench reports", "--sessions 1 --duration 100ms")
	o.show("stop", "--all --reason test --wait")
	o.show("start", "")
	stop(agent)
	o.nodes()
	o.show("bench failover", "--mode transfer --trials 1")
	// A periodic charge moves time from one of these keys to the other, so no list can have them.
	maps.DeleteFunc(o.found, func(entry string, _ bool) bool {
		return strings.Contains(entry, ".ledger.charged") || strings.Contains(entry, ".ledger.uncharged")
	})
	// Not every machine measures the peak memory of a short job.
	maps.DeleteFunc(o.found, func(entry string, _ bool) bool { return strings.Contains(entry, ".tres.requested.max[]") })
	return o.found
}

// failedWorld covers the causes of a failure, and its events in a watch and at a webhook.
func (o tour) failedWorld() {
	var mu sync.Mutex
	var posts strings.Builder
	headers := http.Header{}
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		posts.Write(body)
		maps.Copy(headers, r.Header)
	}))
	defer receiver.Close()
	created := o.must("world create failed -o json --procs 1 --notify "+receiver.URL+" -- sh -c", "echo no data; exit 17")
	o.show("secret webhook", receiver.URL)
	o.show("world wait", "failed --for ended")
	o.show("world get", "failed")
	o.show("world history", "failed")
	o.show("explain", "failed")
	o.show("ps", "failed")
	o.show("logs", "failed")
	const lastEvent = "STATUS_FAILED"
	eventually(func() bool {
		mu.Lock()
		defer mu.Unlock()
		addKeys(o.found, "webhook", posts.String())
		for name := range headers {
			if strings.HasPrefix(name, "Webhook-") {
				o.found.add("webhook: header %s", name)
			}
		}
		return strings.Contains(posts.String(), lastEvent)
	})
	watch := o.start("watch", "watch failed -o json --from", field(o.t, created, "number"))
	eventually(func() bool { return strings.Contains(o.read("watch.log"), lastEvent) || watch.Ended() })
	addKeys(o.found, "muster watch", o.read("watch.log"))
	stop(watch)
	o.show("world run-again", "failed")
	o.must("world wait failed --for ended")
	o.show("world delete", "failed")
}

// heldJob covers a hold and a begin time. The job never starts.
func (o tour) heldJob() {
	o.must("submit --name held --begin 24h -- true")
	o.show("hold", "held --reason test")
	o.show("world get", "held")
	o.show("release", "held")
	o.must("cancel held --wait")
	o.must("world delete held")
}

// forecast covers the start of a job that waits for another one to reach its time limit.
func (o tour) forecast() {
	o.must("submit --name ahead --whole-hosts --time 1h --grace 1s -- sleep 600")
	o.await("world wait ahead --for live")
	o.must("submit --name behind --whole-hosts --time 1h -- true")
	for name, arguments := range map[string]string{"jobs": "behind", "explain": "behind", "queue": ""} {
		eventually(func() bool { // the leader may not have made the forecast yet
			out := o.must(name + " -o json " + arguments)
			addKeys(o.found, "muster "+name+" with a forecast", out)
			return strings.Contains(out, `"lateUnixMs"`) || o.t.Failed()
		})
	}
	o.must("cancel behind ahead --wait")
}

// showJob is show for a command that prints other keys for a job than for a world.
func (o tour) showJob(name, arguments string, more ...string) string {
	o.t.Helper()
	out := tour{o.site, surface{}}.show(name, arguments, more...)
	addKeys(o.found, "muster "+name+" of a job", out)
	return out
}

// array covers a submitted world with an upload, and an array after it whose task fails.
func (o tour) array() {
	o.write("code/fail.sh", "echo no data; exit 17")
	o.show("submit --dry-run", "--procs 1:2 --procs-per-host 1 --restart all --upload code -- true")
	o.show("submit --wait", "--upload code -- echo done")
	created := o.show("submit", "--name first -- true")
	o.showJob("submit --wait", "--name sweep --array 0%1 --after first --upload code -- sh fail.sh")
	o.show("job get", "sweep")
	o.show("job get --tasks", "sweep")
	o.showJob("explain", "sweep")
	o.showJob("logs", "sweep")
	watch := o.start("events", "watch sweep --kind job -o json --from", field(o.t, created, "number"))
	eventually(func() bool { return strings.Contains(o.read("events.log"), "STATUS_FAILED") || watch.Ended() })
	addKeys(o.found, "muster watch of a job", o.read("events.log"))
	stop(watch)
	o.show("job retry", "sweep")
	o.show("job wait", "sweep --for ended")
}

// awaitUsage waits until the host has measured a rank, which adds keys to several commands.
func (o tour) awaitUsage(name string) {
	eventually(func() bool { return strings.Contains(o.must("ps -o json", name), `"usage"`) })
}

func (o tour) roles() {
	o.write("rl.yaml", "{name: rl, command: sleep 600, primary: a, roles: {a: {label: b=c}, b: {min-replicas: 1, after: {a: live}}}}")
	o.showJob("submit --dry-run", "-f rl.yaml")
	o.showJob("submit", "-f rl.yaml")
	o.show("address", "b --job rl")
	o.awaitUsage("rl")
	o.showJob("ps", "rl")
	o.showJob("explain", "rl")
	o.show("job get", "rl")
	o.show("job list", "--ended")
	o.show("job scale", "rl b 2")
	o.show("job stop", "rl --wait")
	o.show("job delete", "rl")
}

func (o tour) liveWorld() {
	// A backup has the value of A encrypted, and only the empty one among its plain variables.
	o.show("world create", "live --procs 2 --devices 1 --label a=b --env A=b --env EMPTY= --restart all --grace 1s -- sleep 600")
	o.show("world wait", "live --for live")
	o.awaitUsage("live")
	o.show("world label", "live c=d")
	o.show("world get", "live")
	o.show("world list", "")
	o.show("view", "")
	o.show("ps", "live")
	o.show("explain", "live/0")
	o.show("hosts", "")
	o.show("world dump", "live/0")
	eventually(func() bool { return strings.Contains(o.must("stats -o json live/0"), "KIND_MEMORY") })
	o.show("stats", "live/0")
	o.showColumns("stats live")
	o.show("world signal", "live CONT")
	o.show("state save", "live.state")
	o.show("cordon", "a --reason test")
	o.show("uncordon", "a")
	o.show("world restart", "live --all")
	o.show("world update", "live --devices 1 -- sleep 601")
	o.show("world stop", "live --wait")
	o.show("drain", "a")
}

// sharing covers teams, the queue and usage. The only host is drained, so a new world waits.
func (o tour) sharing() {
	o.show("team list", "")
	o.show("team delete", "vision")
	o.must("world create queued --procs 1 --gpus 1 --cpus 1 --memory 1G --time 1h --warn USR1@1m --preemptible -- true")
	o.show("world get", "queued")
	o.show("world update", "queued --time 2h")
	o.show("world update", "queued --priority 2")
	o.show("queue", "")
	o.show("usage", "")
	o.showColumns("usage")
	o.must("world stop queued --wait")
}

func (o tour) access() {
	invitation := field(o.t, o.show("access add", "ann --role reader"), "credential")
	ann := tour{&site{user: o.with("XDG_STATE_HOME="+o.path("ann"), "XDG_CONFIG_HOME="+o.path("ann"))}, o.found}
	ann.show("login", "", o.write("ann.invitation", invitation))
	ann.show("whoami", "")
	ann.show("logout", "")
	o.must("access add carol --role user --team lab")
	o.show("team allow", "lab carol --max-gpus 2 --priority 1 --for 1h")
	o.show("access group", "research --role user --team lab")
	o.show("access list", "")
	o.must("access group research --remove")
	o.show("access ca", "")
	o.show("access revoke", "ann")
	o.show("ui", "--print")

	body, err := json.Marshal(map[string]string{"token": o.must("access add bob --role reader")})
	require.NoError(o.t, err)
	eventually(func() bool { // the node may not have applied the invitation yet
		code, text := request(o.t, http.MethodPost, "https://"+o.addresses[0]+"/login", string(body))
		addKeys(o.found, "POST /login", text)
		return code != http.StatusUnauthorized
	})
	_, text := request(o.t, http.MethodPost, "https://"+o.addresses[0]+"/muster.v1.SystemService/View", "{}")
	addKeys(o.found, "a refused POST", text)
}

func (o tour) files() {
	o.show("state verify", "live.state")
	o.show("state inspect", "live.state")
	o.show("state diff", "empty.state live.state")
	o.show("state restore --plan", "live.state")
	o.show("state restore", "empty.state --yes")
}

func (o tour) nodes() {
	o.show("version", "")
	o.show("health", o.addresses[0])
	o.show("cluster upgrade-check", "")
	o.show("debug", "--duration 1s")
	o.show("status", "")
	o.show("cluster members", "")
	o.show("cluster log", "")
	o.show("cluster settings", "")
	o.show("cluster set", "lease=9s")
	o.show("alarm list", "")
	o.show("cluster secure", "")
	o.must("secret new --add muster/secret")
	o.show("secret rotate", "")
	o.show("secret retire", "--anyway")
	o.show("cluster transfer-leader", "n1")

	stop(o.servers[2])
	o.show("server --check", "--node n3 --data-dir n3 "+strings.Join(o.planned[2].Flags, " "))
	o.show("server accept-loss", "--data-dir n3")
	o.show("server recover", "--data-dir n3 --save recovered.state")
	require.NoError(o.t, os.RemoveAll(o.path("n3")))
	o.startServer(2)
	o.show("cluster rejoin", "n3")
	o.show("cluster remove", "n3")
}
