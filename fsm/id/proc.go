package id

import (
	"fmt"
	"strconv"
)

const (
	// MaxProcs is the greatest number of ranks in a world.
	MaxProcs = 1 << 24
	// MaxRank is the greatest rank.
	MaxRank = MaxProcs - 1
)

// ProcID is one rank of a world, printed as world[rank].
type ProcID struct {
	World WorldID
	Rank  uint32 // 0 to MaxRank
}

// ParseProcID parses world[rank].
func ParseProcID(text string) (ProcID, error) {
	return parse("proc id", "world[rank]", text, (*parser).proc)
}

// ParseProcArg parses world[rank] or world/rank. Use it for command lines only: shells treat
// brackets as a pattern. Nothing is printed with a slash.
func ParseProcArg(text string) (ProcID, error) {
	return parse("argument", "JOB[RANK] or JOB/RANK", text, (*parser).procArg)
}

// Validate returns an error that names the rule p breaks, or nil.
func (p ProcID) Validate() error {
	if err := p.World.Validate(); err != nil {
		return err
	}
	if p.Rank > MaxRank {
		return fmt.Errorf("rank %d of world %s: the greatest rank is %d", p.Rank, p.World, MaxRank)
	}
	return nil
}

// String returns world[rank].
func (p ProcID) String() string {
	return string(p.World) + "[" + strconv.FormatUint(uint64(p.Rank), 10) + "]"
}
