# Runs munge, a Slurm controller and two workers in the current directory, until standard input closes.
# Start it in new network and PID namespaces: the daemons listen on all addresses.
set -eu
ip link set lo up
# Slurm resolves no address at all unless the machine has one besides 127.0.0.1.
ip address add 10.99.0.1/32 dev lo
host=$(hostname -s)
mkdir -p state spool/w1 spool/w2 munge
cat > slurm.conf <<END
ClusterName=deposed
SlurmctldHost=$host(127.0.0.1)
SlurmUser=root
AuthInfo=socket=$PWD/munge/socket
StateSaveLocation=$PWD/state
SlurmdSpoolDir=$PWD/spool/%n
SlurmctldPidFile=$PWD/slurmctld.pid
SlurmdPidFile=$PWD/%n.pid
ProctrackType=proctrack/linuxproc
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SchedulerParameters=batch_sched_delay=0,sched_interval=1
SlurmdParameters=config_overrides
JobCompType=jobcomp/filetxt
JobCompLoc=$PWD/jobs.txt
SlurmdTimeout=20
NodeName=w[1-2] NodeHostname=$host NodeAddr=127.0.0.1 Port=[17001-17002] CPUs=1
PartitionName=night Nodes=ALL Default=YES
END
export SLURM_CONF="$PWD/slurm.conf"
munge=$PWD/munge
mungekey --create --keyfile="$munge/key"
munged --force --key-file="$munge/key" --socket="$munge/socket" --pid-file="$munge/pid" \
    --log-file="$munge/log" --seed-file="$munge/seed"
slurmctld -D > slurmctld.log 2>&1 &
slurmd -D -N w1 > w1.log 2>&1 &
slurmd -D -N w2 > w2.log 2>&1 &
until [ "$(sinfo --noheader --format='%D %t')" = "2 idle" ]; do sleep 0.5; done && touch ready &
cat
