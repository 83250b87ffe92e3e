// Package collectives reads what the PyTorch processes of a rank do, for --watch-collectives.
//
// A hook on PYTHONPATH starts a thread in each process that creates a process group. That thread
// reads PyTorch's Flight Recorder, and talks to a Watch of the agent on a Unix socket of the run.
// It connects again after a restart of the agent. The agent learns three things:
//
//	what            meaning
//	signs of life   collectives keep completing, or a wait nears PyTorch's own timeout
//	waits           the share of each step that a process spends waiting in collectives
//	participants    on request, the collectives that a process has entered, and its stack
//
// The leader draws the conclusions, in system/internal/diagnose.
//
// PyTorch has a server for its recorder, which would answer without the interpreter's lock. But it
// writes to the program's output, knows no members of Gloo's groups, and always sends all records,
// which is too slow to measure waits. So a process that holds that lock is known by its silence.
//
// # Files
//
//	collectives_hook.py      the sitecustomize, which waits for the first process group
//	collectives_reporter.py  the thread
//	collectives_recorder.py  the recorders of the backends, and how they differ
//	collectives_position.py  the operation in which a process waits, and its timeout
//	collectives_pace.py      the length of a step, and samples of its waits
//	hook.go                  their archive
//	watch.go                 the socket of a run
//	process.go               one connection, and the dialogue on it
//	report.go                its messages
//	waits.go                 from samples to the waits of steps
//
// A program controls all that arrives here, so each size and rate is bounded. A process keeps its
// hook through an upgrade of the agent, so the dialogue can only grow.
package collectives
