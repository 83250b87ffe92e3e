package cli

// rolesFile is the job file of the session.
const rolesFile = `name: rl
roles:
  trainer:
    command: sleep 1000
  rollout:
    command: sleep 1000
    after: {trainer: live}
`

// operateJobs records the commands for jobs of several worlds, on the two slots of host c. It
// leaves no job behind.
func (s *session) operateJobs() {
	s.write("rl.yaml", rolesFile)
	s.command("job wait")
	s.runs("cat rl.yaml")
	s.runs("muster submit -f rl.yaml 2>/dev/null")
	s.runs("muster job wait rl --for live")
	s.command("job list")
	s.until("muster job list", matches(`rl +Live +0 +2 `))
	s.command("address")
	s.prose("This example specifies `--job`, but a program that runs inside the job can omit the flag:")
	s.runs("muster address trainer --job rl")
	s.command("job get")
	s.until("muster job get rl", matches(`rl-rollout-0 .* Live`))
	s.command("job scale")
	s.runs("muster job scale rl rollout 2")
	s.command("job stop")
	s.runs(`muster job stop rl --reason "new data" --wait`)
	s.command("job delete")
	s.runs("muster job delete rl")

	s.command("job retry")
	s.runs(`muster submit --name trials --array 0-3%1 -- sh -c 'test $MUSTER_ARRAY_INDEX != 2 -o -e fixed' 2>/dev/null`)
	s.runs("muster job wait trials --for ended")
	s.runs("muster job get trials --tasks")
	s.runs("touch fixed")
	s.runs("muster job retry trials")
	s.runs("muster job wait trials")
	s.hidden(func() { s.runs("muster job delete trials") })
}

// anyJob records the commands that take a job of any kind. It leaves only their history behind.
func (s *session) anyJob() {
	s.command("wait")
	s.runs("muster submit --name hello --time 1h -- test -e input 2>/dev/null")
	s.exits(1, "muster wait hello")
	s.command("jobs")
	s.runs("muster submit --name hello-later --array 1-100 --after train -- ./train.sh 2>/dev/null")
	s.runs("muster jobs 'hello*'")
	s.command("cancel")
	s.runs("muster cancel hello-later-7")
	s.runs("muster cancel hello-later")
	s.command("again")
	s.runs("touch input")
	s.runs("muster again hello")
	s.runs("muster wait hello")
	s.command("requeue")
	s.runs("muster submit --name long --requeue --time 1h -- sleep 1000 2>/dev/null")
	s.hidden(func() { s.runs("muster world wait long --for live") })
	s.runs("muster requeue long")
	s.exits(1, "muster requeue train")
	s.hidden(func() { s.runs("muster world wait long --for live") })
	s.command("hold")
	s.runs("muster hold long --reason 'the data set is not ready'")
	s.command("release")
	s.runs("muster release long")
	s.hidden(func() {
		s.runs("muster cancel long --wait")
		s.runs("muster world delete long")
		s.runs("muster job delete hello-later")
		s.runs("muster world delete hello")
	})
}
