// Package lookup finds the world or the job that a name on the command line means.
//
// No job has the name of a world, so a command can take either. It first treats the name as what it
// expects, and looks for the other kind only if the cluster does not know the name.
package lookup
