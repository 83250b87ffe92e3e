# Benchmarks. deploy/docs/reference/benchmarks.md has their results.

# The percentage of the trials that "make failover" runs.
FAILOVER ?= 100
# The same for "make heal".
HEAL ?= 100
# Flags of the other benchmarks; -h lists them.
BACKUP ?=
BENCH ?=
HOSTS ?=
SAVES ?=
SCALE ?=
SCHEDULER ?=
TRACE ?=
UPLOAD ?=
SOAK ?= 10m

.PHONY: failover heal-torch heal bench bench-hosts bench-overload bench-upload bench-goodput bench-jobs bench-images bench-sbatch
.PHONY: bench-scale bench-storm bench-saves bench-backup bench-scheduler soak benchmarks

failover: benchmarks ## measure leader changes, and those of etcd: 15 minutes, or FAILOVER (100) percent of that
	.build/bench failover -percent $(FAILOVER)

# The environment is that of need.Conda. Without it and micromamba, the benchmark uses the torch of python3.
HEAL_TORCH = $(or $(MUSTER_TEST_CONDA),$(or $(filter /%,$(XDG_CACHE_HOME)),$(HOME)/.cache)/muster-test-conda)/torch
heal-torch:
	@[ -x '$(HEAL_TORCH)/bin/python' ] || ! command -v micromamba >/dev/null || micromamba create --quiet --yes --prefix '$(HEAL_TORCH)' \
		--override-channels --channel conda-forge python=3.12 pytorch-cpu torchvision lightning accelerate transformers

heal: benchmarks heal-torch ## measure how soon jobs run again after failures, also with PyTorch and torchrun: 15 minutes, or HEAL (100) percent of that
	PATH='$(HEAL_TORCH)/bin':"$$PATH" .build/bench heal -percent $(HEAL)

bench: benchmarks ## compare joins, heartbeats and watches with etcd: 6 minutes
	.build/bench compare $(BENCH)

bench-hosts: benchmarks ## measure a pool of 15,625 hosts with 1,000,000 ranks, and how soon a world starts: 15 minutes
	.build/bench hosts $(HOSTS)

bench-overload: benchmarks ## time one person's writes while another floods the leader, and compare with etcd: 18 minutes
	.build/bench overload $(OVERLOAD)

bench-upload: benchmarks ## measure submits of 1,000 small files, and an upload of 200 MiB: one minute
	.build/bench upload $(UPLOAD)

bench-goodput: build heal-torch ## compare the useful share of a training under crashes and hangs with torchrun, and time --watch-collectives: 14 minutes
	PATH='$(HEAL_TORCH)/bin':"$$PATH" go run ./cmd/testing/bench goodput $(BENCH_GOODPUT)

bench-jobs: build ## compare the rate of one-line jobs with xargs and, as root, with Slurm: 7 minutes
	go run ./cmd/testing/bench jobs $(BENCH_JOBS)

bench-images: build cdi-hook ## time jobs in images, and compare a pull with skopeo and umoci: 3 minutes, 9 GiB of disk
	go run ./cmd/testing/bench images $(BENCH_IMAGES)

bench-sbatch: build ## time sbatch, srun and squeue and, as root, compare them with Slurm: two minutes
	go run ./cmd/testing/bench sbatch $(BENCH_SBATCH)

bench-scale: benchmarks ## measure fleets of 1,000 to 1,000,000 procs: 7 minutes
	.build/bench scale $(SCALE)

bench-storm: build ## kill the leader of 4,096 to 65,536 hosts: at most 10 minutes each
	go run ./cmd/testing/bench storm $(STORM)

bench-saves: build ## measure scheduled saves of 1,000,000 procs, and how soon a new server votes: 4 minutes
	go run ./cmd/testing/bench saves $(SAVES)

bench-backup: benchmarks ## save and restore 1 GiB of environments, and compare with etcd: five minutes, 10 GiB of memory
	.build/bench backup $(BACKUP)

bench-scheduler: ## replay the CSV file TRACE in virtual time; or 20,000 random jobs, and time plans for 10,000 hosts: 7 minutes
	go run ./cmd/testing/bench scheduler $(if $(TRACE),-trace '$(TRACE)') $(SCHEDULER)

soak: benchmarks ## check that the leader stays under full load for SOAK (10m)
	.build/bench soak -duration $(SOAK)

# The benchmarks of etcd are a module of their own, so that Muster does not depend on etcd.
benchmarks: build
	go build -o .build/ ./cmd/testing/bench
	cd cmd/testing/bench/etcd && go build -o $(CURDIR)/.build/ .
