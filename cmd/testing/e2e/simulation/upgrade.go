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

// A usual plan may start with the previous version of the rules. One of its faults is then the
// upgrade to the newest version. A version is only opened after a release, so the previous one is a
// released one. workload/rules.go says how users and checks deal with the gates between the two.

const previousRules = fsm.MachineVersion - 1

// firstRulesOf returns the version with which the usual plan of a seed starts.
func firstRulesOf(seed uint64) uint32 {
	if seed%2 == 0 {
		return fsm.MachineVersion
	}
	return previousRules
}

func startedWith(rules uint32) workload.Situation {
	return workload.Situation(fmt.Sprint("a cluster started with rules of version ", rules))
}

func upgradedFrom(rules uint32) workload.Situation {
	return workload.Situation(fmt.Sprint("a cluster was upgraded from rules of version ", rules))
}

var rulesSituations = []workload.Situation{startedWith(fsm.MachineVersion), startedWith(previousRules), upgradedFrom(previousRules)}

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
