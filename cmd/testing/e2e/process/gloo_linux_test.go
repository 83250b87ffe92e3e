package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/netns"
	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
	"muster/transport/client"
)

// freshMachines are the machines of a freshPool. Machine n1 has the interface wire1, and so on.
var freshMachines = []struct {
	ownAddress string // of its name in its /etc/hosts; empty if the name does not resolve
	env, flags string // of its agent
}{
	{ownAddress: "127.0.1.1", flags: "--advertise n1"},
	{},
	{ownAddress: netns.IP(3)},
	{ownAddress: "127.0.1.1", env: "GLOO_SOCKET_IFNAME=of-agent"},
}

// freshPool has hosts with their own networks, host names and /etc/hosts, for an isolated test.
type freshPool struct {
	*batchPool
	// on has the words that run a command on each machine.
	on map[string][]string
}

func newFreshPool(t *testing.T) freshPool {
	namespaces := newNetwork(t, []string{"n1", "n2", "n3", "n4"})
	plan := cluster.Plan{Size: 1, Addresses: []string{netns.IP(254) + ":7380"}, Flags: slices.Concat(settings, patientLease)}
	c := planned(t, client.Config{}, plan).startAll()
	p := freshPool{batchPoolOn(t, c, 0), map[string][]string{}}
	for i, machine := range freshMachines {
		name, hosts := fmt.Sprint("n", i+1), "127.0.0.1 localhost\n"
		for j := range freshMachines {
			if j != i {
				hosts += fmt.Sprintf("%s n%d\n", netns.IP(j+1), j+1)
			} else if machine.ownAddress != "" {
				hosts += machine.ownAddress + " " + name + "\n"
			}
		}
		file := filepath.Join(isolatedDir, name+".hosts")
		require.NoError(t, os.WriteFile(file, []byte(hosts), 0o644))
		_, enter := namespaces.Machine(i + 1)
		rename := fmt.Sprintf("ip link set wire down && ip link set wire name wire%d up", i+1)
		namespaces.run(slices.Concat(enter, []string{"sh", "-c", rename})...)
		// `ip netns exec` would mount a /sys without cgroups.
		p.on[name] = []string{
			"nsenter", "--net=/run/netns/" + namespaces.Namespace(i+1), "unshare", "--uts", "--mount",
			"sh", "-c", `hostname "$0" && mount --bind ` + file + ` /etc/hosts && exec env "$@"`, name,
		}
		// Like a real machine, it has its own credential, and not the cluster's secret.
		token := c.must("access", "add", name, "--role", "host", "--lasting")
		login := []string{"XDG_STATE_HOME=" + t.TempDir(), "MUSTER_TOKEN=" + token}
		agent := &Program{prefix: slices.Concat(p.on[name], login, strings.Fields(machine.env))}
		agent.init(t, name)
		agent.start(append([]string{
			"host", "--servers", p.Addresses(), "--state-dir", t.TempDir(), "--cpus", "4", "--cgroups", "off", "--grace", "1s",
		}, strings.Fields(machine.flags)...))
		t.Cleanup(func() { agent.Stop() }) // It unmounts its images.
		p.joined(agent)
	}
	return p
}

// runOnBoth returns a script that runs a command as the two ranks of `muster run` on n1 and n2.
func (p freshPool) runOnBoth(command string) string {
	run := " -u MUSTER_SERVERS muster run --head n1 --nnodes 2 -n 1 -- " + command
	quoted := func(name string) string { return "'" + strings.Join(p.on[name], "' '") + "'" }
	return quoted("n1") + run + " & " + quoted("n2") + run + " && wait $!"
}

func TestGloo_RanksGetTheInterfaceOfTheirHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	if !isolate(t) {
		return
	}
	p := newFreshPool(t)
	const (
		onBoth  = " --hosts n1,n2 --procs 2 --procs-per-host 1 --distinct-hosts "
		submit  = "muster submit --wait"
		sbatch  = "sbatch --wait -N2 -w n1,n2 -o out "
		ownOnes = "n1=wire1 n2=wire2"
	)
	asAnn := " env MUSTER_TOKEN=" + p.must("access", "add", "ann", "--role", "operator", "--lasting") + " "
	// requireSeen runs a script, and checks what the calls of ./show have seen.
	requireSeen := func(t *testing.T, script, want string) {
		u := p.user(t)
		u.write("show", "#!/bin/sh\necho $(hostname)=${GLOO_SOCKET_IFNAME-unset} >>"+u.dir+"/seen\n")
		u.sh(script)
		require.Equal(t, want, u.sh("sort seen | xargs"))
	}
	for name, c := range map[string]struct{ script, want string }{
		"plain": {submit + " --procs 4 --procs-per-host 1 --distinct-hosts -- ./show", ownOnes + " n3=unset n4=of-agent"},

		"--env":           {submit + onBoth + "--env GLOO_SOCKET_IFNAME=own -- ./show", "n1=own n2=own"},
		"exported":        {"GLOO_SOCKET_IFNAME=own " + submit + onBoth + "-- ./show", "n1=own n2=own"},
		"script and step": {sbatch + "--wrap './show; srun ./show'", "n1=wire1 " + ownOnes},
		"--export=NONE":   {sbatch + "--export=NONE --wrap 'srun ./show'", ownOnes},
		"script's export": {sbatch + "--wrap 'export GLOO_SOCKET_IFNAME=own; srun --export=NONE ./show'", "n1=own n2=own"},
		"srun alone":      {"srun -N2 -w n1,n2 ./show", ownOnes},
		"salloc":          {"salloc -N2 -w n1,n2 srun ./show", ownOnes},
		"muster run":      {p.runOnBoth("./show"), ownOnes},

		"submit from a rank":   {submit + " --hosts n1 --" + asAnn + submit + " --hosts n3 -- ./show", "n3=unset"},
		"sbatch from a script": {"sbatch -W -w n1 -o out --wrap '" + asAnn + "sbatch -W -w n2 -o out --wrap ./show'", "n2=wire2"},
	} {
		t.Run(name, func(t *testing.T) { requireSeen(t, c.script, c.want) })
	}
	t.Run("standby", func(t *testing.T) {
		needPython(t)
		w := newStandbyWorld(t, p.user(t).Cluster, "warm", map[string]string{"main.py": importsLibrary, "site-packages/library.py": ""})
		w.create("--standby --hosts n1 -- " + need.DebianPython + " main.py")
		w.restartsWarm(1, "library")
		require.Contains(t, string(fileOfProcess(w.pid(2), "environ")), "GLOO_SOCKET_IFNAME=wire1\x00")
		p.user(t).sh("muster cancel warm; muster wait warm; true")
	})
	t.Run("mpirun", func(t *testing.T) {
		need.Command(t, "install openmpi-bin", "mpirun.openmpi", "--version")
		const mpirun = "mpirun.openmpi --allow-run-as-root ./show"
		requireSeen(t, submit+onBoth+"--mpirun -- "+mpirun, ownOnes)
		requireSeen(t, sbatch+"--wrap '"+mpirun+"'", ownOnes)
	})
	t.Run("images", func(t *testing.T) {
		need.Containers(t)
		plain := imagetest.OCIArchive(t, imagetest.Busybox(t, "plain"))
		config := imagetest.Config{Env: []string{"PATH=/bin", "GLOO_SOCKET_IFNAME=of-image"}}
		opinionated := imagetest.OCIArchive(t, imagetest.Image(t, config, imagetest.BusyboxLayer(t)))
		const mount, ofImage = " --mount $PWD ", "n1=of-image n2=of-image"
		requireSeen(t, submit+onBoth+"--image "+plain+mount+"-- $PWD/show", ownOnes)
		requireSeen(t, submit+onBoth+"--image "+opinionated+mount+"-- $PWD/show", ofImage)
		requireSeen(t, `printf '#!/bin/sh\n#MUSTER --image `+opinionated+` --mount %s\nsrun %s/show' $PWD $PWD | `+sbatch, ofImage)
		const step = "srun -N2 -w n1,n2 --container-mounts $PWD:$PWD --container-image "
		requireSeen(t, step+plain+" $PWD/show", ownOnes)
		requireSeen(t, step+opinionated+" $PWD/show", ofImage)
	})
}

func TestGloo_PyTorchConnectsFreshHosts(t *testing.T) {
	conda := need.Conda(t, "torch210")
	t.Parallel()
	if !isolate(t) {
		return
	}
	p := newFreshPool(t)
	u := p.user(t)
	u.limit = clientPatience
	u.write("sum.py", `import torch, torch.distributed as dist, torch.distributed.rpc as rpc
dist.init_process_group("gloo")
total = torch.ones(1)
dist.all_reduce(total)
assert total.item() == dist.get_world_size() > 1
rpc.init_rpc(f"w{dist.get_rank()}", rank=dist.get_rank(), world_size=dist.get_world_size())
assert rpc.rpc_sync("w0", torch.neg, (total,)) == -total
rpc.shutdown()
`)
	command := conda + "/bin/python sum.py"
	u.sh("muster submit --wait --hosts n1,n2,n3 --procs 3 --procs-per-host 1 --distinct-hosts -- " + command)
	u.sh(p.runOnBoth(command))
}
