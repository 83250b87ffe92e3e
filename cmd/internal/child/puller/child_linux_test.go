package puller

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	it "muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

// childPid finds the only child of the test.
func childPid(t *testing.T) int {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		if status, _ := os.ReadFile(file); strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", os.Getpid())) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			return pid
		}
	}
	t.Skip("needs a /proc without hidepid")
	return 0
}

// hanging returns a request whose layer never arrives. The registry calls onHang.
func hanging(t *testing.T, onHang func()) Request {
	return withLayerFrom(t, it.File("a", ""), func(_ http.ResponseWriter, r *http.Request) {
		onHang()
		<-r.Context().Done()
	})
}

func TestPull_HangReportsNoProgressAndEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := hanging(t, func() { time.AfterFunc(3*progressInterval, cancel) })
	reports := 0
	r.Progress = func(_, _ uint64) { reports++ }
	_, err := Pull(ctx, r)
	require.ErrorIs(t, err, context.Canceled)
	require.LessOrEqual(t, reports, 1, "only the manifest has arrived")
}

func TestChild_EndsWithItsAgent(t *testing.T) {
	child := &exec.Cmd{Path: "/proc/self/exe", Args: []string{childName}}
	child.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	orders, err := child.StdinPipe()
	require.NoError(t, err)
	r := hanging(t, func() { orders.Close() })
	require.NoError(t, child.Start())
	first := order{Name: r.Image.Name, Digest: r.Image.Digest, Credentials: r.Credentials, Dir: r.Dir}
	require.NoError(t, json.NewEncoder(orders).Encode(first))
	require.EqualError(t, child.Wait(), "signal: killed")
}

func TestChild_Killed(t *testing.T) {
	r := request(t, it.Layout(t, imageOf(t, it.File("a", ""))))
	r.Reserve = func(_, _ uint64) error { return syscall.Kill(childPid(t), syscall.SIGKILL) }
	requireRefusal(t, r, "ended early: signal: killed")
}

// userCanEnter reports whether another job of otherUser can enter a directory.
func userCanEnter(dir string) bool {
	job := exec.Command("/bin/sh", "-c", `cd "$0"`, dir)
	job.SysProcAttr = &syscall.SysProcAttr{Credential: otherUser}
	return job.Run() == nil
}

func TestChild_HasNoRightsAndIsHidden(t *testing.T) {
	name := it.Layout(t, imageOf(t, it.File("a", "")))
	t.Setenv("MUSTER_TOKEN", "of the agent")
	for uid, r := range map[uint32]Request{otherUser.Uid: asOtherUser(t, request(t, name)), nobody: request(t, name)} {
		var status string
		r.Reserve = func(_, _ uint64) error {
			proc := fmt.Sprint("/proc/", childPid(t))
			status = string(read(t, proc+"/status"))
			require.True(t, userCanEnter("/"))
			require.False(t, userCanEnter(proc+"/cwd"))
			require.Equal(t, childName+"\x00", string(read(t, proc+"/cmdline")))
			environment, _ := os.ReadFile(proc + "/environ") // it needs CAP_SYS_PTRACE
			require.NotContains(t, string(environment), "MUSTER_TOKEN")
			return nil
		}
		mustPull(t, r)
		require.Contains(t, status, fmt.Sprintf("Uid:\t%d\t%[1]d\t%[1]d\t%[1]d\n", uid))
		require.Contains(t, status, "CapPrm:\t0000000000000000")
	}
}

func TestChild_ParsesNoScriptAsRoot(t *testing.T) {
	r := request(t, it.RootDir(t, imageOf(t, it.Dir("etc").WithMode(0o700), it.File("etc/environment", "A=b").WithMode(0o600))))
	asOtherUser(t, r) // skips the test without root
	var status string
	r.Progress = func(_, _ uint64) {
		if stat(t, r.Dir, ".").Uid != 0 { // the child has ended once root takes the tree over
			status = string(read(t, fmt.Sprintf("/proc/%d/status", childPid(t))))
		}
	}
	require.Equal(t, []string{"A=b"}, mustPull(t, r).Env)
	require.Contains(t, status, fmt.Sprintf("Uid:\t%d\t", nobody))
	require.Zero(t, stat(t, r.Dir, "etc/environment").Uid)
}

func TestChild_HidesUnsquashfs(t *testing.T) {
	r := asOtherUser(t, request(t, save(t, []byte("hsqs"+noise(100)))))
	bin := it.PublicDir(t)
	require.NoError(t, os.Chmod(bin, 0o777))
	script := fmt.Sprintf("#!/bin/sh\necho $$ > %s/pid; while echo; do sleep 0.1; done\n", bin)
	require.NoError(t, os.WriteFile(bin+"/unsquashfs", []byte(script), 0o755))
	require.NoError(t, os.Chmod(bin+"/unsquashfs", 0o755))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r.Progress = func(_, _ uint64) {
		if pid, _ := os.ReadFile(bin + "/pid"); len(pid) > 0 {
			require.False(t, userCanEnter("/proc/"+strings.TrimSpace(string(pid))+"/cwd"))
			cancel()
		}
	}
	_, err := Pull(ctx, r)
	require.ErrorIs(t, err, context.Canceled)
}

func TestPull_OpensPathsWithTheUsersRights(t *testing.T) {
	img := imageOf(t, it.File("a", ""))
	for _, name := range []string{it.DockerArchive(t, img), it.Layout(t, img), it.Squashfs(t, it.RootDir(t, img))} {
		require.NoError(t, os.Chmod(name, 0o750))
		requireRefusal(t, asOtherUser(t, request(t, name)), "permission denied")
		mustPull(t, request(t, name)) // for root, although the user nobody cannot open it
		require.NoError(t, os.Chown(name, 0, int(otherUser.Groups[0])))
		mustPull(t, asOtherUser(t, request(t, name)))
	}
	withSecret := it.RootDir(t, imageOf(t, it.File("a", "").WithMode(0o600)))
	requireRefusal(t, asOtherUser(t, request(t, withSecret)), "permission denied")
}

func TestPull_FullDisk(t *testing.T) {
	need.RealTime(t)
	img := imageOf(t, it.File("a", noise(1<<20)))
	for _, name := range []string{it.DockerArchive(t, img), it.Squashfs(t, it.RootDir(t, img))} {
		r := request(t, name)
		if syscall.Mount("tmpfs", r.Dir, "tmpfs", 0, "size=256k") != nil {
			t.Skip("needs root")
		}
		t.Cleanup(func() { require.NoError(t, syscall.Unmount(r.Dir, syscall.MNT_DETACH)) })
		requireRefusal(t, r, "disk for images is full")
	}
}
