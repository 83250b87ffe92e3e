package fakegpu

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/sys/atomicfile"
)

// script prints a line for each directory of a query's table, with a file for each field.
const script = `#!/bin/sh
cd "${0%/*}" || exit 255
. ./before
table=${1%%=*} IFS=,
for row in "${table#--query-}"/*; do
	[ -e "$row/listed" ] || continue
	line=
	for field in ${1#*=}; do
		[ -e "$row/$field" ] || { echo "Field \"$field\" is not a valid field to query."; exit 2; }
		IFS= read -r value <"$row/$field"
		line="$line, $value"
	done
	printf '%s\n' "${line#, }"
done
`

// Machine has sound and idle GPUs until a test changes them.
type Machine struct {
	Dir     string // has nvidia-smi
	Log     string // path for --kernel-log
	Devices []string
	t       testing.TB
	records int
}

// New returns a machine with a number of H100s.
func New(t testing.TB, gpus int) *Machine {
	m := &Machine{Dir: t.TempDir(), t: t}
	m.Log = filepath.Join(m.Dir, "kmsg")
	syscall.ForkLock.RLock() // a child of another test would keep the script open for writing
	err := os.WriteFile(filepath.Join(m.Dir, "nvidia-smi"), []byte(script), 0o755)
	syscall.ForkLock.RUnlock()
	require.NoError(t, err)
	m.create("kmsg", "")
	m.create("before", "")
	for i := range gpus {
		m.Devices = append(m.Devices, strconv.Itoa(i))
		for field, value := range map[string]string{
			"index": strconv.Itoa(i), "uuid": UUID(i), "pci.bus_id": "0000" + strings.ToUpper(Address(i)) + ".0", "name": "NVIDIA H100 PCIe",
			"utilization.gpu": "0", "memory.used": "0", "memory.total": "81920", "ecc.errors.uncorrected.volatile.total": "0",
			"remapped_rows.pending": "No", "remapped_rows.failure": "No", "gpu_recovery_action": "None", "listed": "",
			"mig.mode.current": "Disabled", "fabric.state": "[N/A]", "fabric.status": "[N/A]", "display_active": "Disabled",
		} {
			m.create(fmt.Sprintf("gpu/%d/%s", i, field), value)
		}
	}
	return m
}

// UUID returns that of a GPU.
func UUID(gpu int) string { return fmt.Sprintf("GPU-%08x-1111-2222-3333-444444444444", gpu) }

// Address returns that of a GPU, as an Xid has it.
func Address(gpu int) string { return fmt.Sprintf("0000:%02x:00", 0x1a+gpu) }

// Path returns the variable PATH for an agent, with its name.
func (m *Machine) Path() string { return "PATH=" + m.Dir + ":" + os.Getenv("PATH") }

// Flags returns those of `muster host`.
func (m *Machine) Flags() []string {
	return []string{"--devices", strings.Join(m.Devices, ","), "--kernel-log", m.Log, "--gpu-poll", "100ms"}
}

// Set changes what nvidia-smi prints for a field.
func (m *Machine) Set(gpu int, field, value string) {
	m.write(fmt.Sprintf("gpu/%d/%s", gpu, field), value)
}

// Before sets shell commands that nvidia-smi runs first, in Dir.
func (m *Machine) Before(commands string) { m.write("before", commands) }

// Remove makes nvidia-smi omit a GPU.
func (m *Machine) Remove(gpu int) { m.unlist(fmt.Sprint("gpu/", gpu)) }

// Occupy lists a process on a GPU until end is called.
func (m *Machine) Occupy(gpu, pid int, name string) (end func()) {
	row := fmt.Sprint("compute-apps/", pid)
	fields := map[string]string{"gpu_uuid": UUID(gpu), "pid": strconv.Itoa(pid), "process_name": name, "used_gpu_memory": "512"}
	for field, value := range fields {
		m.create(row+"/"+field, value)
	}
	m.create(row+"/listed", "")
	return func() { m.unlist(row) }
}

// Xid logs an Xid of a GPU.
func (m *Machine) Xid(gpu, xid int) {
	m.Record(fmt.Sprintf("NVRM: Xid (PCI:%s): %d, pid=4321, name=python3, details", Address(gpu), xid))
}

// Record logs a text as the kernel does.
func (m *Machine) Record(text string) {
	log, err := os.OpenFile(m.Log, os.O_WRONLY|os.O_APPEND, 0)
	require.NoError(m.t, err)
	defer log.Close()
	m.records++
	_, err = fmt.Fprintf(log, "4,%d,%d,-;%s\n", m.records, 1000*m.records, text)
	require.NoError(m.t, err)
}

// create writes a file that nvidia-smi does not read yet.
func (m *Machine) create(name, text string) {
	require.NoError(m.t, os.MkdirAll(filepath.Dir(filepath.Join(m.Dir, name)), 0o755))
	require.NoError(m.t, os.WriteFile(filepath.Join(m.Dir, name), []byte(text), 0o644))
}

func (m *Machine) write(name, text string) {
	require.NoError(m.t, atomicfile.Write(filepath.Join(m.Dir, name), []byte(text)))
}

func (m *Machine) unlist(row string) {
	require.NoError(m.t, os.Remove(filepath.Join(m.Dir, row, "listed")))
}
