// Package child has no code. The packages below it are the processes that a host starts.
//
// A world is the group of ranks of a job, and a place is the share of them that one host gets. A
// host has one agent, which runs each rank below a keeper. This host has two plain ranks of the
// user alice, without an image:
//
//	agent (root)
//	├─ keeper (root)
//	│  └─ python train.py (alice)
//	└─ keeper (root)
//	   └─ python train.py (alice)
//
// # All processes
//
// IN means in the container. The next section explains the other columns, and the asterisks.
//
//	PROCESS       PARENT      USER   IN   LIFETIME       ENTRY                  CHANNEL
//	agent         any         agent  no   until stopped  muster host            gRPC to the leader
//	keeper        agent       agent  no   its program    muster keep            pipes to agent
//
//	The programs of ranks:
//	plain rank    keeper      job    yes  the run        user's command         output to keeper
//	batch node    keeper      job    no   the run        muster batch-node      inbox file, sockets
//	hold          keeper      job    yes  the run        muster mpirun hold     socket for deliver
//	sleeper       keeper      job    yes  the run        sleep                  none
//	parked rank   keeper      job    yes  until woken    user's command         socket to keeper
//
//	Batch jobs (package batchnode); the head node is the batch node of rank 0:
//	script        head node   job    yes  the run        user's script          output to its node
//	srun          script      job    yes  one step       a link to muster       socket to its node
//	task          batch node  job    yes  one step       user's command         pipes and PMI to node
//	pin           head node   job    no   one look-up    muster batch-node      pipe to the head
//
//	Images (packages puller and container):
//	puller        agent       job*   no   one pull       init: muster-pull      pipes to agent
//	unsquashfs    puller      job*   no   within a pull  host's tool            pipes to puller
//	mounter       agent       job*   no   one mount      init: image-mounter    socket to holder
//	holder        keeper      job    yes  the container  init: image-holder     socket to agent
//	CDI hook      holder      job    no*  one call       host's tool            pipes to holder
//
//	Guests, which run beside a rank, and their children (package sshd):
//	exec command  keeper      job    yes  one exec       user's command         stdio through agent
//	SSH server    keeper      job    yes  a connection   muster ssh-server      stdio through agent
//	SSH shell     SSH server  job    yes  one session    user's shell           terminal or pipes
//
//	Worlds with --mpirun (package mpirun):
//	launch        mpirun      job    yes  one launch     muster mpirun launch   exec through leader
//	deliver       keeper      job    yes  one exec       muster mpirun deliver  socket to hold
//	MPI daemon    hold        job    yes  one mpirun     Open MPI's command     Open MPI's own
//
//	Helpers of the agent:
//	reader        agent       agent  no   rest of a run  muster keep            socket, pipe to agent
//	py-spy        agent       job    no   one dump       host's tool            output to agent
//	other tools   agent       agent  no   one call       see below              output to agent
//
// # How to read the table
//
// PARENT: each process whose parent is "keeper" has a keeper of its own, which is a child of the
// agent. So a holder, a rank and a guest are never below one another. A host of the pool also has
// idle keepers, and reuses those of ranks.
//
// USER: "agent" is the account of the agent, which must be root to run jobs as other users. "job"
// is the Unix user of the world, else the agent's --user, else the agent's account. The puller and
// the mounter (*) begin as the agent, and then become the job's user. For a job of root, the puller
// unpacks archives as nobody.
//
// IN: "yes" means inside the container, if the job has an image. Entering a container changes
// neither the parent nor the user. The holder only keeps the namespaces alive, and is the parent of
// no rank. A CDI hook (*) adds the GPU driver in those namespaces, but sees the host's files.
//
// LIFETIME: a run is one start of a rank, up to its exit. With a state directory, the keepers of
// ranks and holders can outlive the agent, and the next agent adopts them without becoming their
// parent. A reload keeps the agent's process. Guests end at the latest with the run of their rank.
//
// ENTRY: the commands of muster are hidden, except for `muster host`. `muster run` and `muster dev`
// also contain an agent. "init: X" means muster with the word X, which an init function serves. A
// keeper is named rank-keeper, and runs the small embedded binary of cmd/keeper where it can.
//
// Wrappers replace themselves with their program, so they add no process: nsenter, unshare before a
// holder, the sh that finds a guest's shell, and `muster mpirun rename` before an MPI daemon.
//
// # Which processes a job has
//
// With an image, a world has one container on each of its hosts, and so one holder there. The
// puller runs only if the image is not cached. It and the mounter are done before a rank starts.
//
// In a job of sbatch, each rank is a batch node. Rank 0 is the head node, and only it runs the
// script. The other nodes connect to it over TLS. Each call of srun is a step. srun starts no
// process: each node of the step starts its share of the tasks, as its own children.
//
// The tasks run in the job's container, unless their step asks for another image, name or mounts.
// Then the agent of each of its nodes builds a further container, with its own holder. That ends
// with the step, unless that has given it a --container-name. For an image other than the job's,
// the head first starts pin (`muster batch-node --pin`) to look up the digest, which may run a
// credential helper of Docker.
//
// `muster exec` starts an exec command. Each connection of ssh or `muster forward` starts an SSH
// server, which serves SFTP and forwards by itself. Both run on the host of their rank. Beside a
// batch node, they enter the job's container. `muster ssh-proxy` runs on the user's machine.
//
// With --mpirun, rank 0 is a plain rank that runs mpirun. The first rank of each other place is a
// hold, and all further ranks are sleepers. deliver is a guest of a hold. The MPI processes are
// children of mpirun or of a daemon.
//
// With --standby, a parked rank waits below a second keeper, and becomes the next run when woken.
//
// A reader is a keeper without a program. It reads a progress file that is behind a link, with the
// rights of the job's user. The other tools are the shell of --check, nvidia-smi, getent, id,
// scontrol under Slurm, and a trial of the new binary before a reload.
//
// Keepers, batch nodes and holds become the parents of the orphans below them. If muster is process
// 1 of a machine or a pod, it stays as a reaper, and runs itself again as its child.
package child
