// Package specflags turns the flags that describe a world into its WorldSpec. Each group of flags
// is a struct, whose Register declares them and whose other methods check them and fill the spec.
//
//	group                         commands
//	Program                       submit, world create, run, world update
//	Restart, Resources, Elastic   submit, world create, run
//	World (has all of the above)  submit, world create
//	Submit (has World)            submit, shell
//
// A spec with an image is complete only after PinImages. submit.Request.Finish calls it for submit,
// shell and sbatch, also in a dry run. Only `world create` and `run` call it themselves.
//
// # Adding a flag to submit
//
//  1. Choose the group by the commands that should get the flag. Add a field to its struct, and
//     declare the flag in its Register with a kind of package flagdef, which selects the parser.
//     End the declaration with the marks of marks.go that apply, such as its group in the help.
//     The flag is then also a key of job files, unless a mark restricts it.
//  2. Check the value and put it into the spec, in the group's Apply, Describe or Request. A flag
//     for a whole job is read in Submit.JobRequest. Package submit reads the flags that only change
//     what the command does, in both submitWorld and runJob.
//  3. Add its keyword to deploy/python/muster/_settings.py, and a case to PROGRAMS in
//     test_settings.py. If only submit has it, list it in test_each_flag_has_a_keyword there, and
//     add it to Client.submit if it applies.
//  4. Test it in a script in ../testdata/script. Then generate the reference and the schema:
//     go test ./cmd/internal/cli -run TestReference -update
//
// A new field of the spec needs more, which deploy/docs/internals/checklists.md lists.
package specflags
