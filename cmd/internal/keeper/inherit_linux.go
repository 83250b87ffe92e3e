package keeper

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// bequeath gives the keeper the tag and the oom_score_adj of a rank until restore is called. A
// program that it starts meanwhile inherits them, so even the first child of that program has them.
// The program runs without them where the machine refuses.
func bequeath(tag uint64) (restore func()) {
	var locks unix.Rlimit
	tagged := unix.Getrlimit(unix.RLIMIT_LOCKS, &locks) == nil &&
		unix.Setrlimit(unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: tag, Max: locks.Max}) == nil
	own, known := oomScore()
	if known {
		setOOMScore(rankScore(own))
	}
	return func() {
		if known {
			setOOMScore(own) // a return to the earlier value needs no privilege
		}
		if tagged {
			_ = unix.Setrlimit(unix.RLIMIT_LOCKS, &locks)
		}
	}
}

func setOOMScore(score int) { _ = os.WriteFile(oomScoreFile, []byte(strconv.Itoa(score)), 0) }
