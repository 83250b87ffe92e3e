// Package lookup finds the world or the job that a name on the command line means.
//
// An argument can mean four things, and every command that takes a job accepts all of them:
//
//	argument                               found by
//	a number, or a short name              CurrentName, which returns one of the following
//	a world, also of a task or a replica   the command's own call
//	an array or a job of roles             JobInstead. `submit --after` creates a job of one role
//	a task or a job that has no world      OrAbsent
//
// A command that needs the summary of a job calls Find, and never FindJob with its argument.
// short_name.go explains short names, number.go finds numbers, and task_range.go reads 3_[4-9].
//
// No job has the name of a world. So a command first treats the name as what it expects, and looks
// for the other kind only if the cluster does not know the name. A command that needs one world
// gets it from OnlyWorld, whose error lists the choices.
//
// cli.TestCommands_TakeEachKindOfJob states the result of each command for each kind.
package lookup
