package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

func needLinker(t *testing.T) {
	need.Command(t, "install gcc and libc6-dev", "sh", "-c", "echo 'int main() {}' | cc -x c -o \"$0/a\" -", t.TempDir())
}

func TestImage_CDI(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needLinker(t)
	image, driver := imagetest.OCIArchive(t, imagetest.Busybox(t, "cuda")), t.TempDir()
	c := OneServer(t, "--lease", "10s")
	startImageHost(t, c, "a", "--devices", "0", "--cdi-dir", driver)
	c.shows("install nvidia-container-toolkit-base", "hosts")
	c.must("submit", "--name", "waits", "--gpus", "1", "--image", image, "--",
		"sh", "-c", "cat /hooks; ls "+fakegpu.DriverDir+"; echo $NVIDIA_VISIBLE_DEVICES $CUDA_VISIBLE_DEVICES")
	c.shows("muster hosts", "explain", "waits")

	hook := filepath.Join(driver, "hook")
	const script = `#!/bin/sh
		bundle=$(sed 's/.*"bundle":"\([^"]*\).*/\1/')
		echo $1 >>"$(sed 's/.*"path":"\([^"]*\).*/\1/' "$bundle/config.json")/hooks"
		! cat "$0.fails" 2>/dev/null`
	require.NoError(t, os.WriteFile(hook, []byte(script), 0o755))
	require.NoError(t, fakegpu.WriteDriver(driver, hook))
	c.must("wait", "waits")
	require.Equal(t, "create-symlinks enable-cuda-compat update-ldcache disable-device-node-modification "+fakegpu.Libcuda+" void 0",
		strings.Join(strings.Fields(c.must("logs", "waits/0")), " "))

	require.NoError(t, os.WriteFile(hook+".fails", []byte("no such link"), 0o644))
	c.refuses("no such link; install NVIDIA's", "submit", "--wait", "--gpus", "1", "--image", image)
	require.NoError(t, os.Remove(filepath.Join(driver, fakegpu.Libcuda)))
	c.refuses("nvidia-ctk cdi generate", "submit", "--wait", "--gpus", "1", "--image", image)
	c.must("submit", "--wait", "--gpus", "0", "--image", image)
}

// The program names no directory, so only the cache of its linker leads to the library.
func TestImage_NVIDIAsHook(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	need.Containers(t)
	needLinker(t)
	built, err := filepath.Abs("../../../../.build/tools/nvidia-cdi-hook")
	require.NoError(t, err)
	need.Command(t, "run make cdi-hook", built, "--version")
	driver := imagetest.PublicDir(t)
	hook, program := filepath.Join(driver, "nvidia-cdi-hook"), filepath.Join(t.TempDir(), "query")
	printed(t, exec.Command("install", built, hook))
	require.NoError(t, fakegpu.WriteDriver(driver, hook))
	cc := exec.Command("cc", "-x", "c", "-o", program, "-", "-ldl")
	cc.Stdin = strings.NewReader(`#include <dlfcn.h>
		#include <stdio.h>
		int main() {
			int version;
			void *cuda = dlopen("libcuda.so.1", RTLD_NOW);
			if (!cuda) return puts("no driver") < 0;
			((int (*)(int *))dlsym(cuda, "cuDriverGetVersion"))(&version);
			printf("driver %d\n", version);
		}`)
	printed(t, cc)
	files := append(imagetest.Program(t, "bin/query", program), imagetest.File("etc/ld.so.conf", "include /etc/ld.so.conf.d/*.conf\n"))
	image := imagetest.OCIArchive(t, imagetest.Busybox(t, "cuda", imagetest.Layer(t, files...)))

	p := newPeoplePool(t)
	p.host(t, "a", []string{"ann"}, "--devices", "0", "--cdi-dir", driver)
	ann := p.add(t, "ann", "--role", "user", "--unix-user", "ann")
	require.Equal(t, fmt.Sprint("driver ", fakegpu.DriverVersion, "\nlibcuda.so.1"),
		ann.inImage(t, image, "query; readlink "+fakegpu.DriverDir+"/libcuda.so", "--gpus", "1"))
	require.Equal(t, "no driver", ann.inImage(t, image, "query", "--gpus", "0"))
}
