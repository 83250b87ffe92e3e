// This program is one of two ranks with --watch-collectives. It stands in for PyTorch and for the
// hook of v1.3.0, whose reports each later agent must understand.
//
// Rank 1 is slow. With the argument "stuck", it never enters the last collective instead.
package main

import (
	"encoding/json"
	"log"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

const (
	steps    = 40
	stepTime = 400 * time.Millisecond
)

type object = map[string]any

func main() {
	rank, err := strconv.Atoi(os.Getenv("RANK"))
	check(err)
	agent := awaitAgent()
	report := object{
		"rank": rank, "port": os.Getenv("MASTER_PORT"), "active": true, "steady": true, "nccl": true, "advanced": true,
		"pace": object{"per_step": 1, "group": "0", "timed": marks(rank)},
	}
	for {
		check(json.NewEncoder(agent).Encode(report))
		if slices.Contains(os.Args, "stuck") {
			report["advanced"], report["waiting"], report["groups"] = false, rank == 0, groups(rank)
		}
		report["answers"] = nextRequest(agent)
		report["stack"] = []object{{"file": "train.py", "function": "step", "line": 7}}
	}
}

// awaitAgent waits for the socket, which the agent opens after it has started the program.
func awaitAgent() net.Conn {
	dir, socket := filepath.Split(os.Getenv("MUSTER_COLLECTIVES"))
	check(os.Chdir(dir)) // the whole path may be too long for a socket
	for ; ; time.Sleep(100 * time.Millisecond) {
		if agent, err := net.Dial("unix", socket); err == nil {
			return agent
		}
	}
}

// marks returns the time, the number of collectives and the sum of the waits after each step.
func marks(rank int) (all [][3]time.Duration) {
	wait := []time.Duration{stepTime / 2, 0}[rank]
	for step := range time.Duration(steps) {
		all = append(all, [3]time.Duration{step * stepTime, step, step * wait})
	}
	return all
}

func groups(rank int) []object {
	if rank == 1 {
		return []object{{"name": "0", "entered": steps - 1}}
	}
	return []object{{"name": "0", "entered": steps, "pending": steps, "operation": "all_reduce", "members": []int{0, 1}}}
}

// nextRequest returns nothing if the next report is due first.
func nextRequest(agent net.Conn) string {
	check(agent.SetReadDeadline(time.Now().Add(250 * time.Millisecond)))
	request := make([]byte, 1)
	n, _ := agent.Read(request) // after the end of the agent, the next report fails
	return string(request[:n])
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
