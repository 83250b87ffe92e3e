package keeper

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/sys/proc"
)

// When a keeper is killed, the descendants of its program get another parent. The agent recognises
// them by what they have inherited: a tag, a variable, or a session. A process can drop each of
// these, but hardly all of them.

// tagOf returns the number that the processes of a program have as their limit on file locks. Linux
// has ignored that limit since 2.4.25. Unlike a variable it survives `env -i`, and every user can
// read it.
func tagOf(mark string) uint64 {
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(mark))
	return 1<<62 | hash.Sum64()>>2 // large, and positive for programs that read it with a sign
}

func hasTag(pid int, tag uint64) bool {
	limits, _ := os.ReadFile(fmt.Sprintf("/proc/%d/limits", pid))
	_, rest, _ := strings.Cut(string(limits), "Max file locks")
	return strings.HasPrefix(strings.TrimSpace(rest), strconv.FormatUint(tag, 10)+" ")
}

var environReader = proc.Reader{Patience: time.Second}

// hasVariable reports whether a process was started with a variable, given as NAME=value.
func hasVariable(e proc.Entry, variable string) bool {
	dirs := []string{fmt.Sprintf("/proc/%d", e.PID)}
	if e.Exiting { // only its other threads still have the environment
		threads, _ := os.ReadDir(dirs[0] + "/task")
		for _, thread := range threads {
			dirs = append(dirs, dirs[0]+"/task/"+thread.Name())
		}
	}
	has := func(dir string) bool {
		env, _ := os.ReadFile(dir + "/environ")
		return bytes.Contains(append([]byte{0}, env...), []byte("\x00"+variable+"\x00"))
	}
	found, _ := proc.Read(&environReader, e.PID, func() bool { return slices.ContainsFunc(dirs, has) })
	return found
}

// sessionOf returns the session that a killed keeper has led, or nil. The kernel reuses ids, so the
// result is nil unless the caller has witnessed the keeper's death, and no live process has its id.
func sessionOf(keeper int, witness bool) []int {
	e, exists := proc.ReadEntry(strconv.Itoa(keeper))
	idIsInUse := exists && !e.Exiting
	if !witness || keeper == 0 || idIsInUse {
		return nil
	}
	return []int{keeper}
}

// orphans finds the processes of one program.
type orphans struct {
	mark     string
	sessions []int
	// born has the Entry.Born of each process found so far. An exiting process no longer shows its
	// environment, so it must be remembered.
	born map[int]uint64
}

// isMarked reports whether a process belongs to the program, whatever its parent is.
func (o *orphans) isMarked(e proc.Entry, tag uint64) bool {
	born, known := o.born[e.PID]
	wasFound := known && born == e.Born
	return wasFound || slices.Contains(o.sessions, e.Session) || hasTag(e.PID, tag) || hasVariable(e, o.mark)
}

// find returns the processes of the program that have not ended. It takes the marked ones first,
// and then their children and the members of their sessions, until it finds no more.
func (o *orphans) find() (found []proc.Entry) {
	rest := slices.DeleteFunc(proc.Table(), func(e proc.Entry) bool { return e.Zombie || e.PID == os.Getpid() })
	tag := tagOf(o.mark)
	pids := map[int]bool{}
	// take moves processes from rest to found, and reports whether there were any.
	take := func(belongs func(proc.Entry) bool) (more bool) {
		before := len(found)
		rest = slices.DeleteFunc(rest, func(e proc.Entry) bool {
			if !belongs(e) {
				return false
			}
			found = append(found, e)
			pids[e.PID] = true
			o.born[e.PID] = e.Born
			return true
		})
		return len(found) > before
	}
	more := take(func(e proc.Entry) bool { return o.isMarked(e, tag) })
	// A session counts only through its leader: a person may have copied the variable into a shell.
	for more {
		more = take(func(e proc.Entry) bool { return pids[e.Parent] || pids[e.Session] })
	}
	// The next call searches these sessions too, since they may gain processes while their leaders
	// are killed. An empty session is dropped, since another process may get its id.
	var sessions []int
	for _, e := range found {
		isProgramsSession := pids[e.Session] || slices.Contains(o.sessions, e.Session)
		if isProgramsSession && !slices.Contains(sessions, e.Session) {
			sessions = append(sessions, e.Session)
		}
	}
	o.sessions = sessions
	return found
}

// killMarked kills the orphans of a killed keeper: the processes with the mark or its tag, the
// members of the given sessions, and their descendants. It names the survivors of proc.KillTimeout.
func killMarked(mark string, sessions ...int) (left string) {
	o := orphans{mark: mark, sessions: sessions, born: map[int]uint64{}}
	began := time.Now()
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		left = proc.KillEach(o.find(), proc.Entry.Kill)
		if left == "" || time.Since(began) >= proc.KillTimeout {
			return left
		}
		time.Sleep(pause)
	}
}
