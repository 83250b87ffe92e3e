package simulation

import (
	"context"
	"errors"
	"fmt"
	"time"

	"muster/cmd/testing/e2e/workload"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A usual plan may start with older rules. One of its faults is then the upgrade to the newest
// ones. A version is only opened after a release, so each version below the newest is a released
// one.

// previousRules is the version from which most users upgrade.
const previousRules = fsm.MachineVersion - 1

// firstRulesOf returns the version with which the usual plan of a seed starts. Even seeds get the
// newest. Odd seeds take turns, so that a few of them cover all older versions, and the previous
// one has three turns. If the newest is 7, the seeds 1, 3, 5 and so on get 1, 2, 3, 4, 5, 6, 6, 6,
// 1.
func firstRulesOf(seed uint64) uint32 {
	if seed%2 == 0 {
		return fsm.MachineVersion
	}
	turn := uint32(seed / 2 % (previousRules + 2))
	return min(1+turn, previousRules)
}

func startedWith(rules uint32) workload.Situation {
	return workload.Situation(fmt.Sprint("a cluster started with rules of version ", rules))
}

func upgradedFrom(rules uint32) workload.Situation {
	return workload.Situation(fmt.Sprint("a cluster was upgraded from rules of version ", rules))
}

// rulesSituations returns a start with each version, and an upgrade from each older one.
func rulesSituations() []workload.Situation {
	all := []workload.Situation{startedWith(fsm.MachineVersion)}
	for rules := uint32(1); rules <= previousRules; rules++ {
		all = append(all, startedWith(rules), upgradedFrom(rules))
	}
	return all
}

// noteFirstRules counts the version that a new cluster really follows.
func (c *cluster) noteFirstRules() {
	var rules uint32
	eventually(leaderTime, func() bool {
		for _, s := range c.allServers() {
			if n := s.node.Load(); n != nil {
				_, state, _ := n.Status()
				rules = max(rules, state.GetMachineVersion())
			}
		}
		return rules != 0
	})
	if rules != c.setup.rules {
		c.record.Failf(workload.Progress, time.Now(), nil, "a new cluster follows rules of version %d, and not %d", rules, c.setup.rules)
	}
	c.record.Reach(startedWith(rules), "")
}

// upgrade restarts each server with the newest rules. They apply from the next leader on.
var upgrade = oneAtATime("the servers are upgraded", func(s *strike) {
	defer s.begin("all", true)()
	for _, one := range s.allServers() {
		restart := one.stop()
		one.rules.Store(fsm.MachineVersion)
		restart()
		time.Sleep(between(s.random, time.Second, 5*time.Second))
	}
	if s.insist("move the rules", func(ctx context.Context) error {
		status, err := s.admin.Status(ctx, &musterv1.StatusRequest{})
		if err != nil || status.GetState().GetMachineVersion() == fsm.MachineVersion {
			return err
		}
		_, err = s.admin.TransferLeader(ctx, &musterv1.TransferLeaderRequest{})
		return errors.Join(fmt.Errorf("they are held back by %q", status.GetState().GetHeldBackBy()), err)
	}) {
		s.record.Reach(upgradedFrom(s.setup.rules), "")
	}
})
