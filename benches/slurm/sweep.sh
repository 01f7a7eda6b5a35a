#!/bin/sh
# Submits a sweep of `dovetail-bench` to Slurm: a job array with one job for each shard, and a job that joins them.
#
#   sweep.sh FOLDER SHARDS [BENCHMARK] PARAMETER...
#   sweep.sh run2 4 requests server=dovetail poller=all clients=1,10,100,1k
#   sweep.sh run1 16 traces=my-traces cache=0.1%,1%,10% --rounds 1
#
# The default benchmark is miss-ratio. The others measure time, so give them whole nodes with --exclusive.
# FOLDER gets the results and the logs. All nodes must see it, the traces and the program under the same paths.
# If a job fails or reaches its time limit, run the same command again: each job resumes where it has stopped.
#
#   SWEEP_SBATCH    options of sbatch for all jobs; default: --cpus-per-task=4 --mem=16G --time=4:00:00
#   DOVETAIL_BENCH  the program; default: dovetail-bench in PATH
set -eu

if [ $# -lt 3 ]; then
    echo "usage: $0 FOLDER SHARDS [BENCHMARK] PARAMETER..." >&2
    exit 2
fi
export SWEEP_FOLDER="$1" SWEEP_SHARDS="$2" DOVETAIL_BENCH="${DOVETAIL_BENCH:-dovetail-bench}"
shift 2
case $1 in
    *=* | -*) set -- miss-ratio "$@" ;;
esac
options=${SWEEP_SBATCH:---cpus-per-task=4 --mem=16G --time=4:00:00}
mkdir -p "$SWEEP_FOLDER"

cat > "$SWEEP_FOLDER/shard.sbatch" <<'END'
#!/bin/sh
out=$SWEEP_FOLDER/shard-$SLURM_ARRAY_TASK_ID
if [ "$1" = miss-ratio ]; then
    set -- "$@" "threads=$((SLURM_CPUS_ON_NODE < 120 ? SLURM_CPUS_ON_NODE : 120))"
fi
exec "$DOVETAIL_BENCH" "$@" "shard=$SLURM_ARRAY_TASK_ID/$SWEEP_SHARDS" --json "$out.json" --html "$out.html"
END

cat > "$SWEEP_FOLDER/join.sbatch" <<'END'
#!/bin/sh
exec "$DOVETAIL_BENCH" compare "$SWEEP_FOLDER"/shard-*.json --html "$SWEEP_FOLDER/all.html" --export "$SWEEP_FOLDER/paper"
END

# The options are split into words on purpose. After the job ID, sbatch may print a semicolon and the name of the cluster.
array=$(sbatch --parsable $options --job-name=sweep --array="1-$SWEEP_SHARDS" --requeue --open-mode=append \
    --output="$SWEEP_FOLDER/shard-%a.log" "$SWEEP_FOLDER/shard.sbatch" "$@")

# The join also runs if a job has failed. Its report then says what is missing.
join=$(sbatch --parsable $options --job-name=sweep-join --dependency="afterany:${array%;*}" \
    --output="$SWEEP_FOLDER/join.log" "$SWEEP_FOLDER/join.sbatch")

echo "Submitted the array ${array%;*} and the join ${join%;*}, which writes $SWEEP_FOLDER/join.log."
