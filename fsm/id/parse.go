package id

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// parser reads one name from left to right and keeps the first error. It slices its input and
// copies nothing, so hostile text costs one pass and an error message of bounded length.
type parser struct {
	what string // the kind of name, for messages
	form string // its spelling, for messages
	text string
	rest string // still unread
	err  error
}

// parse calls read, which must consume all of text. The value is zero if there is an error.
func parse[T any](what, form, text string, read func(*parser) T) (T, error) {
	p := &parser{what: what, form: form, text: text, rest: text}
	value := read(p)
	if p.rest != "" {
		p.failf("unexpected %s at the end", quote(p.rest))
	}
	if p.err != nil {
		var zero T
		return zero, p.err
	}
	return value, nil
}

func (p *parser) failf(format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf("%s %s: %w; write %s", p.what, quote(p.text), fmt.Errorf(format, args...), p.form)
	}
}

func (p *parser) expect(token string) {
	rest, found := strings.CutPrefix(p.rest, token)
	if !found {
		p.failf("%q is missing", token)
	}
	p.rest = rest
}

// piece consumes everything before the next delimiter.
func (p *parser) piece() string {
	i := strings.IndexAny(p.rest, "[].:/")
	if i < 0 {
		i = len(p.rest)
	}
	piece := p.rest[:i]
	p.rest = p.rest[i:]
	return piece
}

// name reads the name of a world or actor.
func (p *parser) name(field string) string {
	name := p.piece()
	if err := validateName(name); err != nil {
		p.failf("%s %s: %w", field, quote(name), err)
	}
	return name
}

// number reads a decimal without sign or leading zeros.
func (p *parser) number(field string, limit uint64) uint64 {
	digits := p.piece()
	n, err := strconv.ParseUint(digits, 10, 64)
	if digits != "" && strings.Trim(digits, "0123456789") == "" && (err != nil || n > limit) {
		p.failf("%s %s is above %d", field, quote(digits), limit)
	} else if err != nil || strconv.FormatUint(n, 10) != digits {
		p.failf("%s %s is not a decimal number without sign or leading zeros", field, quote(digits))
	}
	return n
}

// index reads a number in brackets.
func (p *parser) index(field string, limit uint64) uint64 {
	p.expect("[")
	n := p.number(field, limit)
	p.expect("]")
	return n
}

func (p *parser) proc() ProcID {
	return ProcID{World: WorldID(p.name("world")), Rank: uint32(p.index("rank", MaxRank))}
}

// procArg reads world[rank] or world/rank.
func (p *parser) procArg() ProcID {
	id := ProcID{World: WorldID(p.name("job"))}
	rest, slash := strings.CutPrefix(p.rest, "/")
	if !slash {
		id.Rank = uint32(p.index("rank", MaxRank))
		return id
	}
	p.rest = rest
	id.Rank = uint32(p.number("rank", MaxRank))
	return id
}

func (p *parser) actor() ActorID {
	proc := p.proc()
	p.expect(".")
	return p.actorOf(proc)
}

// actorOf reads actor[pid] or actor.
func (p *parser) actorOf(proc ProcID) ActorID {
	id := ActorID{Proc: proc, Actor: p.name("actor")}
	if p.rest != "" {
		id.PID = p.index("pid", math.MaxUint64)
	}
	return id
}

func (p *parser) port() PortID {
	proc := p.proc()
	p.expect(".")
	return p.portOf(proc)
}

// portOf reads actor[pid][port].
func (p *parser) portOf(proc ProcID) PortID {
	id := ActorID{Proc: proc, Actor: p.name("actor"), PID: p.index("pid", math.MaxUint64)}
	return PortID{Actor: id, Port: p.index("port", math.MaxUint64)}
}
