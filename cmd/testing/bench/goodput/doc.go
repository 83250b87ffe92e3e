// Package goodput measures the useful share of a training's time under Muster and under torchrun.
//
// Both run train.py with two ranks on one host, which spares torchrun a rendezvous of several
// agents. The program plants the crashes and hangs of a Plan in itself. Under Muster, the limit for
// a hang is --hang-after. Under torchrun, the same limit is the timeout of the process group.
//
// The measurement uses neither launcher. Rank 0 writes the times of its steps to a journal, and the
// last execution of each step is useful. The whole lasts from the first start of the program to its
// last step, so it omits the start of the launcher.
//
// TimeStep measures what --watch-collectives costs a training without faults, which is steps.py.
//
// It needs Linux, and a python3 with torch.
package goodput
