package client

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// maxEnvironment is the limit of Environment.Variables, in bytes.
const maxEnvironment = 100 << 10

// localVariables describe the machine, the login or the job of a submitter, and would mislead a
// program elsewhere. A final * stands for any text. The Python package has the same list.
var localVariables = strings.Fields(`
	HOME USER LOGNAME USERNAME SHELL MAIL HOST HOSTNAME TMPDIR PWD OLDPWD SHLVL _
	SSH_* SUDO_* GPG_AGENT_INFO GPG_TTY KRB5CCNAME DBUS_SESSION_BUS_ADDRESS XDG_RUNTIME_DIR XDG_SESSION_* XDG_SEAT* XDG_VTNR
	DISPLAY WAYLAND_DISPLAY XAUTHORITY WINDOWID TERM TERM_* TERMCAP COLORTERM COLUMNS LINES LS_COLORS TMUX TMUX_PANE STY VSCODE_*
	__CF* XPC_* INVOCATION_ID JOURNAL_STREAM SYSTEMD_EXEC_PID NOTIFY_SOCKET LISTEN_PID LISTEN_FDS LISTEN_FDNAMES WATCHDOG_PID WATCHDOG_USEC
	CUDA_VISIBLE_DEVICES NVIDIA_VISIBLE_DEVICES HIP_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES GPU_DEVICE_ORDINAL
	SLURM_* SLURMD_* PBS_* LSB_* FLUX_* PALS_* PMI_* PMIX_RANK PMIX_NAMESPACE PMIX_SERVER_* OMPI_COMM_WORLD_* MPI_LOCAL* KUBERNETES_*
	RANK WORLD_SIZE LOCAL_RANK LOCAL_WORLD_SIZE NODE_RANK GROUP_RANK GROUP_WORLD_SIZE ROLE_NAME ROLE_RANK ROLE_WORLD_SIZE
	MASTER_ADDR MASTER_PORT TORCHELASTIC_* MUSTER_*
`)

// credentialVariables are never sent, not even on request.
var credentialVariables = []string{"MUSTER_TOKEN", "MUSTER_TOKEN_FILE", "MUSTER_SECRET", "MUSTER_SECRET_FILE"}

// Exportable returns the variables of a list such as os.Environ() that travel with a job by
// default. Those that describe this machine or login stay behind, and so do those of Muster.
func Exportable(environ []string) map[string]string {
	variables := map[string]string{}
	for _, v := range environ {
		if name, value, ok := strings.Cut(v, "="); ok && name != "" && !isLocal(name) {
			variables[name] = value
		}
	}
	return variables
}

func isLocal(name string) bool {
	return slices.ContainsFunc(localVariables, func(pattern string) bool {
		prefix, open := strings.CutSuffix(pattern, "*")
		return name == pattern || open && strings.HasPrefix(name, prefix)
	})
}

// NewEnvironment returns variables as WorldSpec.Environment has them; nil if there are none. Its
// errors contain no value.
func NewEnvironment(variables map[string]string) (*musterv1.Environment, error) {
	names, size := slices.Sorted(maps.Keys(variables)), 0
	for _, name := range names {
		switch {
		case slices.Contains(credentialVariables, name):
			return nil, fmt.Errorf("cannot export %s: it is your credential; each rank gets a pass of its own", name)
		case name == "" || strings.ContainsAny(name, "=\x00") || strings.ContainsRune(variables[name], 0):
			return nil, fmt.Errorf("cannot export %.80q: a name is not empty and has no =, and no variable has a NUL byte", name)
		}
		size += len(name) + len(variables[name]) + len("=\x00")
	}
	if size > maxEnvironment {
		return nil, fmt.Errorf("the environment has %d KiB, and at most %d can travel: the largest variables are %s",
			(size+1023)>>10, maxEnvironment>>10, largestVariables(names, variables))
	}
	if size == 0 {
		return nil, nil
	}
	packed := make([]byte, 0, size)
	for _, name := range names {
		packed = fmt.Appendf(packed, "%s=%s\x00", name, variables[name])
	}
	return &musterv1.Environment{Variables: packed}, nil
}

// largestVariables names three variables with their sizes. It sorts names.
func largestVariables(names []string, variables map[string]string) string {
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(len(variables[b]), len(variables[a])) })
	var largest []string
	for _, name := range names[:min(len(names), 3)] {
		largest = append(largest, fmt.Sprintf("%.80q (%d bytes)", name, len(variables[name])))
	}
	return strings.Join(largest, ", ")
}
