package id_test

import (
	"fmt"
	"log"
	"slices"

	"muster/fsm/id"
)

func ExampleParseActorID() {
	actor, err := id.ParseActorID("train[3].loader")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(actor.Proc.World, actor.Proc.Rank, actor.Actor, actor.PID)
	fmt.Println(actor)
	// Output:
	// train 3 loader 0
	// train[3].loader[0]
}

// The type of the result is the kind of the name. Each name has only one spelling.
func ExampleParseRef() {
	for _, text := range []string{"train", "train[3]", "train[3].loader[0][1024]", "train[03]"} {
		ref, err := id.ParseRef(text)
		if err != nil {
			fmt.Println(text, "is no name")
			continue
		}
		fmt.Printf("%T %v\n", ref, ref)
	}
	// Output:
	// id.WorldID train
	// id.ProcID train[3]
	// id.PortID train[3].loader[0][1024]
	// train[03] is no name
}

// Ranks sort as numbers, and the names within a world or proc follow it.
func ExampleCompare() {
	second := id.ProcID{World: "train", Rank: 2}
	names := []id.Ref{
		id.ProcID{World: "train", Rank: 10},
		id.ActorID{Proc: second, Actor: "loader"},
		second,
		id.WorldID("train"),
	}
	slices.SortFunc(names, id.Compare)
	fmt.Println(names)
	// Output: [train train[2] train[2].loader[0] train[10]]
}

// Events and views contain sets of ranks in this packed form.
func ExampleRanks() {
	packed := id.AppendRuns(nil, []uint32{3, 5, 6, 7})
	fmt.Println(slices.Collect(id.Ranks(packed)))
	fmt.Println(id.FormatRuns(packed))
	// Output:
	// [3 5 6 7]
	// 3, 5-7
}
