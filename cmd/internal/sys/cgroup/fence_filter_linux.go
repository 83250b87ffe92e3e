package cgroup

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// In cgroup 2, a BPF program decides which devices a group may open.
//
// opencontainers/cgroups attaches its program with BPF_F_ALLOW_MULTI. Replacing such a program
// needs CAP_SYS_ADMIN, which the agent's unit lacks. The library then silently adds a second
// program, so a fence could never widen. This file omits the flag, so each program replaces the
// last in one step. The programs that systemd has attached to the groups above still apply.

// instruction is struct bpf_insn.
type instruction struct {
	code, registers uint8 // the source is in the upper half of registers
	offset          int16
	value           int32
}

// denyFilter returns a program that allows all devices but some character devices.
func denyFilter(denied []uint64) []instruction {
	const (
		load       = unix.BPF_LDX | unix.BPF_MEM | unix.BPF_W
		set        = unix.BPF_ALU64 | unix.BPF_MOV | unix.BPF_K
		mask       = unix.BPF_ALU64 | unix.BPF_AND | unix.BPF_K
		skipUnless = unix.BPF_JMP | unix.BPF_JNE | unix.BPF_K
		exit       = unix.BPF_JMP | unix.BPF_EXIT

		// The registers.
		allowed            = 0      // the result
		fromArgument       = 1 << 4 // register 1 as the source; it points to a struct bpf_cgroup_dev_ctx
		kind, major, minor = 2, 3, 4
	)
	program := []instruction{
		{code: load, registers: fromArgument | kind},
		{code: mask, registers: kind, value: 0xffff}, // the upper half has the kind of access
		{code: load, registers: fromArgument | major, offset: 4},
		{code: load, registers: fromArgument | minor, offset: 8},
		{code: set, registers: allowed, value: 1},
	}
	// Each mismatch skips offset instructions, to the test of the next device.
	for _, device := range denied {
		program = append(program,
			instruction{code: skipUnless, registers: kind, value: unix.BPF_DEVCG_DEV_CHAR, offset: 4},
			instruction{code: skipUnless, registers: major, value: int32(unix.Major(device)), offset: 3},
			instruction{code: skipUnless, registers: minor, value: int32(unix.Minor(device)), offset: 2},
			instruction{code: set, registers: allowed, value: 0},
			instruction{code: exit},
		)
	}
	return append(program, instruction{code: exit})
}

// attachFilter makes a program the only filter of devices of a group.
func attachFilter(dir string, program []instruction) error {
	group, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(group)
	load := struct {
		kind, length uint32
		program      *instruction
		license      *byte
	}{unix.BPF_PROG_TYPE_CGROUP_DEVICE, uint32(len(program)), &program[0], new(byte)}
	filter, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_LOAD, uintptr(unsafe.Pointer(&load)), unsafe.Sizeof(load))
	if errno != 0 {
		return errno
	}
	defer unix.Close(int(filter))
	attach := struct{ group, filter, kind uint32 }{uint32(group), uint32(filter), unix.BPF_CGROUP_DEVICE}
	_, _, errno = unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_ATTACH, uintptr(unsafe.Pointer(&attach)), unsafe.Sizeof(attach))
	if errno != 0 {
		return errno
	}
	return nil
}
