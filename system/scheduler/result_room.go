package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"muster/fsm"
)

// This file names the resource that a waiting world lacks. It takes a census of the hosts that
// could run a place of the world, with the room that the pass has left. The first of these that
// applies is the explanation:
//
//  1. Too few hosts are idle, for a world that needs whole hosts or all their memory.
//  2. The hosts together have too little of some resources: "1 of 4 CPUs is free".
//  3. A resource is spread over too many hosts. For example, three hosts have 3 free GPUs each, and
//     one rank needs 4. To say that none is free would be false.
//  4. Each resource would suffice, but not on the same hosts.
//
// A world with the label `same` that passes step 2 is described for its best group of hosts.
//
// A census only counts, so it may find no shortage where a search for a layout has failed.
//
// Tests: TestShortage_*.

// resource is one of the amounts in a fsm.Room.
type resource uint8

// In the order in which a text names them.
const (
	gpuResource resource = iota
	cpuResource
	memoryResource
	slotResource
)

func (r resource) in(room fsm.Room) int64 {
	return [...]int64{room.GPUs, room.MilliCPUs, room.Memory, room.Slots}[r]
}

func (r resource) String() string { return [...]string{"GPUs", "CPUs", "memory", "slots"}[r] }

// number prints an amount without the name of the resource, as in "2.5" or "8 GiB".
func (r resource) number(amount int64) string {
	switch {
	case r == cpuResource:
		return strconv.FormatFloat(float64(amount)/1000, 'f', -1, 64)
	case r == memoryResource && amount > 0:
		return fsm.PrintMemory(amount)
	}
	return strconv.FormatInt(amount, 10)
}

// print prints an amount with the name of the resource, as in "1 GPU" or "8 GiB of memory".
func (r resource) print(amount int64) string {
	number := r.number(amount)
	switch {
	case r == memoryResource:
		return number + " of memory"
	case number == "1":
		return "1 " + strings.TrimSuffix(r.String(), "s")
	}
	return number + " " + r.String()
}

// printShare prints a part of an amount, as in "1 of 4 GPUs".
func (r resource) printShare(part, whole int64) string {
	if r.number(part) == r.number(whole) { // PrintMemory rounds down
		const mebibyte = 1 << 20
		return fmt.Sprintf("%d MiB of %d MiB of memory", part/mebibyte, (whole+mebibyte-1)/mebibyte)
	}
	return r.number(part) + " of " + r.print(whole)
}

// supply is what one host has for a world.
type supply struct {
	feasibleHost
	room fsm.Room // never negative, and without the slots that the world may not use
	// ranks is how many ranks fit into the room, and idleRanks how many into the idle host.
	ranks, idleRanks int
}

// census compares the need of a world with the room of its hosts.
type census struct {
	w      *world
	isIdle bool // the room is that of idle hosts
	hosts  []supply
	// elsewhere is the free room of the team's other hosts, which could not run the world.
	elsewhere fsm.Room

	ranks int // that have no host
	// The world needs so many places with size ranks each, and perhaps some smaller ones. If the
	// scheduler divides the ranks, each rank counts as a place.
	places, size int
	isOnePerHost bool
	// lacksSlotGPUs is true if slots are free, but not the GPUs that they would bring.
	lacksSlotGPUs bool
}

// freeCensus compares the places of w that have no host with the free room.
func (p *pass) freeCensus(w *world) *census {
	c := &census{w: w, ranks: w.ranks, places: w.ranks, size: 1}
	want := w.request()
	if len(w.Places) > 0 {
		want = w.vacantRequest()
	}
	if len(want.sizes) > 0 {
		c.size = slices.Max(want.sizes)
		c.places = len(slices.DeleteFunc(want.sizes, func(size int) bool { return size < c.size }))
		c.isOnePerHost = !fsm.MayShareHosts(w.Record)
	}
	past := p.pastOf(w)
	for _, h := range slices.Concat(p.reservedFor(w), p.choiceOf(w).all) {
		isTaken := c.isOnePerHost && past.places[h.node].count > 0
		isInOtherGroup := len(w.Places) > 0 && !w.Anew && h.value != past.value
		if !isTaken && !isInOtherGroup {
			c.add(h, h.free)
		}
	}
	c.elsewhere = p.freeElsewhere(w, c.hosts)
	return c
}

// idleCensus compares the ranks of w with the room of idle hosts, whatever the sizes of its places.
func idleCensus(w *world, hosts []feasibleHost) *census {
	c := &census{w: w, isIdle: true, ranks: w.ranks, places: w.ranks, size: 1}
	for _, h := range hosts {
		c.add(h, h.size)
	}
	return c
}

// multiply makes c stand for several replicas of its world. Those may share hosts, and each has its
// own value of the label `same`.
func (c *census) multiply(replicas int) {
	if replicas == 1 {
		return
	}
	c.ranks *= replicas
	c.places *= replicas
	c.isOnePerHost = c.isOnePerHost && c.w.isWhole
}

// add counts a host with some room, if the host could ever take a place.
func (c *census) add(h feasibleHost, room fsm.Room) {
	w := c.w
	s := supply{feasibleHost: h, room: room, ranks: unrestrained.ranksIn(w, h.node, room), idleRanks: unrestrained.ranksIn(w, h.node, h.size)}
	if s.idleRanks < c.size {
		return
	}
	s.room.Slots -= w.demand.ClosedSlots(room, h.Allowance)
	if w.demand.SlotGPUs && w.eachOn(h.node).GPUs > 0 && room.GPUs < room.Slots {
		s.room.Slots = room.GPUs
		c.lacksSlotGPUs = true
	}
	s.room = s.room.Max(fsm.Room{})
	c.hosts = append(c.hosts, s)
}

// freeElsewhere sums up the free room of the open hosts that serve the team of w, except for some.
func (p *pass) freeElsewhere(w *world, except []supply) (free fsm.Room) {
	isExcepted := make([]bool, len(p.nodes))
	for _, s := range except {
		isExcepted[s.index] = true
	}
	for _, n := range p.inOrder {
		isForOthers := n.reserved || (n.hasTeam && n.Record.Team != w.team)
		if n.Open && !isForOthers && !isExcepted[n.index] {
			free = free.Plus(n.free.Max(fsm.Room{}))
		}
	}
	return free
}

// describe names what the world lacks. It returns "" if the counts show no shortage.
func (c *census) describe() string {
	key := c.w.demand.Same
	isOneWorld := c.ranks == c.w.ranks
	if key == "" || c.isIdle || !isOneWorld || len(lacking(c.total(), c.need())) > 0 {
		return c.describeHosts()
	}
	group := *c
	group.hosts, group.elsewhere = c.bestGroup(), fsm.Room{}
	text := group.describeHosts()
	if text == "" || len(group.hosts) == len(c.hosts) {
		return c.describeHosts()
	}
	return fmt.Sprintf("it needs hosts with the same value of %s; in the best such group, %s", key, text)
}

// bestGroup returns the hosts with that value of the label `same` which has room for most ranks.
// Groups that are too small even when idle come last.
func (c *census) bestGroup() []supply {
	ranks, idleRanks := map[int]int{}, map[int]int{}
	for _, s := range c.hosts {
		ranks[s.value] += s.ranks
		idleRanks[s.value] += s.idleRanks
	}
	if len(c.hosts) == 0 {
		return nil
	}
	best := slices.MaxFunc(c.hosts, func(a, b supply) int {
		return cmp.Or(
			cmp.Compare(min(idleRanks[a.value], c.ranks), min(idleRanks[b.value], c.ranks)),
			cmp.Compare(ranks[a.value], ranks[b.value]),
		)
	})
	return slices.DeleteFunc(slices.Clone(c.hosts), func(s supply) bool { return s.value != best.value })
}

// describeHosts is describe for hosts that the world may use together.
func (c *census) describeHosts() string {
	if c.w.isWhole && !c.isIdle {
		return c.describeWholeHosts()
	}
	if c.w.hasAllMemory {
		return c.describeAllMemory()
	}
	return c.describeResources()
}

func (c *census) describeWholeHosts() string {
	idle, idleRanks, mostRanks := 0, 0, 1
	for _, s := range c.hosts {
		mostRanks = max(mostRanks, s.idleRanks)
		if s.ranks > 0 {
			idle++
			idleRanks += s.ranks
		}
	}
	needed := (c.ranks + mostRanks - 1) / mostRanks
	if c.isOnePerHost {
		needed = (c.ranks + c.size - 1) / c.size
	}
	switch {
	case idleRanks >= c.ranks && idle >= needed:
		return ""
	case idle >= needed:
		return fmt.Sprintf("it needs whole hosts, and the idle ones can take only %d of its %d ranks", idleRanks, c.ranks)
	}
	return fmt.Sprintf("it needs %s, and %s idle", plural(needed, "whole host"), printCount(idle, "is", "are"))
}

func (c *census) describeAllMemory() string {
	unused := *c
	unused.hosts = slices.DeleteFunc(slices.Clone(c.hosts), func(s supply) bool { return s.room.Memory < s.size.Memory })
	if len(unused.hosts) >= c.ranks {
		return cmp.Or(c.describeResources(), prefixed("among the hosts with all memory free, ", unused.describeResources()))
	}
	text := fmt.Sprintf("it needs all memory of %s, and %s it free",
		plural(c.ranks, "host"), printCount(len(unused.hosts), "has", "have"))
	return text + prefixed("; ", c.describeResources())
}

func (c *census) describeResources() string {
	total, need := c.total(), c.need()
	if short := lacking(total, need); len(short) > 0 && !c.isSpread(short[0]) {
		return printShares(total, need, c.isIdle) + prefixed(" on the hosts", c.printScope(short...))
	}
	needed := lacking(fsm.Room{}, need)
	if needed[0] != slotResource {
		needed = append(needed, slotResource)
	}
	for _, r := range needed {
		if c.countPlaces(r) < c.places {
			return c.describeSpread(r)
		}
	}
	for i := range needed {
		if c.countPlaces(needed[:i+1]...) < c.places {
			return c.describeMismatch(needed[:i], needed[i])
		}
	}
	return ""
}

// isSpread reports whether the total of a resource would understate its shortage. That is so if
// some of it would stay unused even after the missing places had got the rest that they need.
func (c *census) isSpread(r resource) bool {
	if c.places*c.size != c.ranks { // smaller places may use the remainders
		return false
	}
	remainders := 0
	for _, s := range c.hosts {
		places := c.placesOn(s, []resource{r})
		if r.in(s.room) == int64(places)*c.perPlace(r) {
			continue
		}
		if c.isOnePerHost && places > 0 {
			return true
		}
		remainders++
	}
	return remainders > c.places-c.countPlaces(r)
}

// describeSpread explains that too few hosts have enough of a resource.
func (c *census) describeSpread(r resource) string {
	places, most, total := c.countPlaces(r), c.most(r, nil), r.in(c.total())
	need, scope := c.printNeed(r), c.printScope(r)
	switch {
	case c.isIdle:
		return fmt.Sprintf("%s; the hosts have %s, which is enough for only %d", need, r.print(total), places)
	case places > 0:
		return fmt.Sprintf("%s; the hosts%s have %s free, which is enough for only %d", need, scope, r.print(total), places)
	}
	return fmt.Sprintf("%s; the most on any host%s is %s, of %s that are free", need, scope, r.number(most), r.number(total))
}

// describeMismatch explains that the hosts with enough of some resources lack another.
func (c *census) describeMismatch(enough []resource, short resource) string {
	all := append(slices.Clone(enough), short)
	text := fmt.Sprintf("%s; the hosts with enough free %s have ", c.printNeed(all...), joinResources(enough, resource.String))
	if places := c.countPlaces(all...); places > 0 {
		return text + fmt.Sprintf("the %s for only %d", short, places)
	}
	if most := c.most(short, enough); most > 0 {
		return text + "at most " + short.print(most) + " free"
	}
	return text + "no " + short.String() + " free"
}

// printNeed describes what the places need of some resources.
func (c *census) printNeed(resources ...resource) string {
	text := "it needs " + joinResources(resources, func(r resource) string { return r.print(c.perPlace(r)) })
	switch {
	case c.places == 1:
		return text + " on one host"
	case c.isOnePerHost:
		return fmt.Sprintf("%s on each of %d hosts", text, c.places)
	case c.size == 1:
		return fmt.Sprintf("%s on one host for each of %d ranks", text, c.places)
	}
	return fmt.Sprintf("%s on one host for each of %d groups of ranks", text, c.places)
}

// printScope limits a statement to the hosts of the census, if others have some of the resources.
func (c *census) printScope(resources ...resource) string {
	isFreeElsewhere := slices.ContainsFunc(resources, func(r resource) bool { return r.in(c.elsewhere) > 0 })
	if isFreeElsewhere && printChoice(c.w) == "" {
		return " that could run it"
	}
	return ""
}

func (c *census) need() fsm.Room { return c.w.demand.Each.Times(c.ranks) }

func (c *census) perPlace(r resource) int64 { return r.in(c.w.demand.Each) * int64(c.size) }

func (c *census) total() (total fsm.Room) {
	for _, s := range c.hosts {
		total = total.Plus(s.room)
	}
	return total
}

// placesOn returns how many places fit on a host, if only some resources count.
func (c *census) placesOn(s supply, resources []resource) int {
	places := int64(c.places)
	if c.isOnePerHost {
		places = 1
	}
	for _, r := range resources {
		places = min(places, r.in(s.room)/c.perPlace(r))
	}
	return int(places)
}

// countPlaces is placesOn for all hosts together.
func (c *census) countPlaces(resources ...resource) (places int) {
	for _, s := range c.hosts {
		places += c.placesOn(s, resources)
	}
	return places
}

// most returns the greatest amount of r on any host that has enough of other resources for a place.
func (c *census) most(r resource, enough []resource) (most int64) {
	for _, s := range c.hosts {
		if c.placesOn(s, enough) > 0 {
			most = max(most, r.in(s.room))
		}
	}
	return most
}

// lacking returns the resources of which room has less than need. It names slots only if nothing
// else is short, since few users ask for slots.
func lacking(room, need fsm.Room) (short []resource) {
	for r := range slotResource {
		if r.in(room) < r.in(need) {
			short = append(short, r)
		}
	}
	if len(short) == 0 && room.Slots < need.Slots {
		return []resource{slotResource}
	}
	return short
}

// printShares compares some room with a need that it does not cover, as in "2 of 4 CPUs are free".
// Free GPUs have other words, since the first line of a queue counts those of the pool that way.
func printShares(room, need fsm.Room, isIdle bool) string {
	short := lacking(room, need)
	if isIdle || short[0] != gpuResource {
		return printSharesOf(short, room, need, isIdle)
	}
	needed := "1 GPU is"
	if need.GPUs > 1 {
		needed = gpuResource.print(need.GPUs) + " are"
	}
	text := fmt.Sprintf("%s needed, and %s free", needed, printCount(int(room.GPUs), "is", "are"))
	if len(short) > 1 {
		text += "; " + printSharesOf(short[1:], room, need, isIdle)
	}
	return text
}

func printSharesOf(short []resource, room, need fsm.Room, isIdle bool) string {
	first := short[0]
	isSingular := first == memoryResource || first.number(first.in(room)) == "1" || first.number(first.in(need)) == "1"
	verb := "are"
	if isIdle {
		verb = "would be"
	} else if len(short) == 1 && isSingular {
		verb = "is"
	}
	return joinResources(short, func(r resource) string { return r.printShare(r.in(room), r.in(need)) }) + " " + verb + " free"
}

func joinResources(resources []resource, word func(resource) string) string {
	var words []string
	for _, r := range resources {
		words = append(words, word(r))
	}
	return strings.Join(words, " and ")
}

// printCount prints a number with its verb, as in "none is" or "2 are".
func printCount(n int, singularVerb, pluralVerb string) string {
	switch n {
	case 0:
		return "none " + singularVerb
	case 1:
		return "1 " + singularVerb
	}
	return fmt.Sprintf("%d %s", n, pluralVerb)
}

// prefixed puts a prefix before a text, unless the text is empty.
func prefixed(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
}
