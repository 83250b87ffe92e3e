package fakegpu

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// cudaSource numbers GPUs as CUDA does: it counts those that the process may open, and then applies
// the numbers in CUDA_VISIBLE_DEVICES. A GPU without a node in /dev counts too. The addresses are
// those of Address. 100 and 101 are CUDA's errors for no device and for an invalid one.
const cudaSource = `#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { GPUS = 8 };
static int visible[GPUS], count;

int cuInit(unsigned flags) {
	int usable[GPUS], n = 0;
	for (int i = 0; i < GPUS; i++) {
		int gpu = getenv("FAKEGPU_SWAPS") ? i ^ 1 : i;
		char node[32];
		sprintf(node, "/dev/nvidia%d", gpu);
		int fd = open(node, O_RDONLY);
		if (fd >= 0 || errno == ENOENT) usable[n++] = gpu;
		if (fd >= 0) close(fd);
	}
	char *list = strdup(getenv("CUDA_VISIBLE_DEVICES"));
	count = 0;
	for (char *word = strtok(list, ","); word && atoi(word) < n && count < GPUS; word = strtok(NULL, ","))
		visible[count++] = usable[atoi(word)];
	free(list);
	return count ? 0 : 100;
}

int cuDeviceGet(int *device, int ordinal) {
	*device = ordinal;
	return ordinal < count ? 0 : 101;
}

int cuDevicePrimaryCtxRetain(void **context, int device) {
	*context = visible + device;
	return 0;
}

int cuDeviceGetPCIBusId(char *address, int size, int device) {
	snprintf(address, size, "0000:%02X:00.0", 0x1a + visible[device]);
	return 0;
}
`

// CUDA compiles a libcuda that opens the GPUs of any Machine, and returns its directory. With the
// variable FAKEGPU_SWAPS, it disagrees with nvidia-smi about their order.
func CUDA(t testing.TB) (dir string) {
	dir = t.TempDir()
	cc := exec.Command("cc", "-shared", "-fPIC", "-o", filepath.Join(dir, "libcuda.so.1"), "-x", "c", "-")
	cc.Stdin = strings.NewReader(cudaSource)
	out, err := cc.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return dir
}
