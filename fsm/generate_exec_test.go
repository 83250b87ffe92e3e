package fsm_test

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// execCommand records a command beside one rank of a world, or beside all.
func (g *generator) execCommand() *musterv1.Command {
	q := &musterv1.ExecRecord{World: g.poolName(), Program: "ls"[:g.rng.IntN(3)], Arguments: g.rng.Uint32N(3), Terminal: g.rng.IntN(2) == 0}
	if g.rng.IntN(2) == 0 {
		q.Rank = proto.Uint32(g.rng.Uint32N(3))
		q.Ssh = q.Program == "" && !q.Terminal
	}
	for range g.rng.IntN(8) { // few worlds have hosts
		if _, _, refusal := g.State.CheckExec(q); refusal != nil {
			q.World = g.poolName()
		}
	}
	if g.rng.IntN(8) == 0 {
		q.Generation = g.rng.Uint64N(20)
	}
	return commandOf(nil, q)
}
