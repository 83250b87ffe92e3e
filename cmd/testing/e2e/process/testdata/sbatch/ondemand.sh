# These are the kinds of call that the Slurm adapter of Open OnDemand makes.
RS=$'\x1e' US=$'\x1f'
submit() { printf '#!/bin/sh\n%s\n' "$1" | sbatch "${@:2}" -D "$PWD" -J ondemand -o /dev/null -t 00:10:00 --export NONE --parsable; }
# info ID FIELDS prints the records of a job. The adapter skips the first two, which are no jobs.
info() { squeue --all --states=all --noconvert -o "$RS${2// /$US}" -j "$1" | cut -c2- | tail -n +2 | tr "$US" ' '; }
is() { [ "$(info "$1" '%t %r')" = "$2" ]; }

begin=$(date -d '+1 day' +%FT%T)
held=$(submit 'until [ -e end ]; do sleep 0.1; done' -H --no-requeue)
later=$(submit true --begin "$begin")
after=$(submit 'touch after' -d "after:$held")
await is "$held" 'PD JobHeldUser'
await is "$later" 'PD BeginTime'
await is "$after" 'PD Dependency'
info "$later" '%j %l %S %N|' | sed "s/$begin/BEGIN/"
all='%a %A %B %c %C %d %D %e %E %f %F %g %G %h %H %i %I %j %J %k %K %l %L %m %M %n %N %o %O %q %P %Q %r %S %t %T %u %U %v %V %w %W %x %X %y %Y %z %Z %b'
squeue --all --states=all --noconvert -o "$RS${all// /$US}" -u "$(id -un)" -j "$held" | awk -F "$US" '{ print NF, $18 }'

scontrol hold "$later"; info "$later" '%t %r'
scontrol release "$held"; await test -e after; info "$held" %t
for verb in hold release; do scontrol $verb 999999 2>&1 | grep -om1 'Invalid job id specified'; done
scancel "$later"; touch end; await_end "$held,$later"
info "$held" %t; info "$later" %t

columns=User,Group,JobId,JobName,Elapsed,ReqMem,AllocCPUS,ReqCPUS,Timelimit,State,TotalCPU,MaxRSS,Partition,Submit,Start,End,ReqTRES
history() { sacct -P --delimiter "$US" -n --units G --allocations -o $columns -j "$held" | awk -F "$US" '{ print NF, $4, $9, $10 }' | grep 'ondemand.*COMPLETED'; }
await history
sinfo '-aho %A/%D/%C' | awk -F/ '{ print NF, $3, $7 }'
sinfo '-o %G' | tr -d ' '
sinfo '-ahNO ,nodehost,gres:12,gresused:12' | awk '{ print NF, $2 }'
sinfo -ho "$RS%c$US%n" | tr -d "$RS" | awk -F "$US" '{ print NF, $1 }' | sort -u
scontrol show part -o | tr ' ' '\n' | grep -E '^(PartitionName|AllowAccounts|QoS)=|^[^=]+=?$'
sacctmgr -nP show users withassoc format=account,cluster,partition,qos where "user=$(id -un)" | awk -F'|' '{ print NF }' | sort -u
