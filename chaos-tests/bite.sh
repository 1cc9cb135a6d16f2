#!/usr/bin/env bash
# Mutation testing: enables one planted bug at a time and runs the test that must detect it. The
# bugs are compiled once and selected at run time. This script fails if a test passes with its bug
# enabled. The simulator then searches, seed by seed, for the bugs that are visible in a cluster.
#
#   chaos-tests/bite.sh SIMULATOR
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"
simulator=$1
seconds_max=${BITE_SECONDS_MAX:-600}

# bug | target of `cargo test --workspace` | test
checks=$(
    cat <<'END'
ack-before-sync         --lib           log::tests::model::any_crash_leaves_a_prefix_that_holds_everything_acknowledged
volatile-vote           --lib           raft::tests::the_storage_suite_of_openraft_passes_on_the_real_store
stale-read              --test=node     cut_off::a_leader_without_a_quorum_serves_no_reads_or_writes
endless-lease           --test=node     cut_off::a_leader_without_a_quorum_serves_no_reads_or_writes
forgotten-promise       --lib           raft::lease::tests::a_lease_needs_recent_acknowledgements_from_a_majority
sync-error-dropped      --lib           log::tests::disk_faults::a_failed_sync_poisons_the_whole_log_for_good
applied-apart           --lib           store::tests::recovery::after_a_crash_at_any_entry_the_log_from_the_flushed_position_gives_the_same_state
apply-ahead-of-sync     --lib           raft::tests::nothing_is_applied_before_this_replicas_own_log_has_it
quorum-off-by-one       --test=node     cut_off::a_leader_without_a_quorum_serves_no_reads_or_writes
retry-under-new-key     --lib           write::tests::every_attempt_of_a_write_carries_the_time_of_the_first
seq-off-by-one          --lib           store::tests::model::random_operations_match_the_reference_model
snapshot-of-two-states  --lib           store::tests::snapshot::a_snapshot_excludes_later_writes
replica-id-reused       --test=node     cluster::a_wiped_node_is_refused_and_comes_back_only_with_rejoin
checksum-ignored        --lib           log::tests::damage::corruption_before_the_last_round_fails_recovery
foreign-token           --lib           token::tests::each_fault_has_its_own_code
silent-revision         --lib           store::tests::repairs::a_new_revision_of_the_same_body_is_a_change_from_level_5_on
own-clock               --test=system   clocks::the_process_with_the_wrong_clock_is_named_and_writes_keep_the_true_time
never-reordered         --test=router   conditions::a_write_without_a_send_time_follows_one_from_a_clock_that_is_ahead
early-refusal           --test=system   interrupted::abandoned_writes_are_reported_and_never_make_a_condition_fail_early
any-repeat              --test=router   conditions::only_a_retry_of_the_same_write_succeeds_twice
never-confirmed         --lib           store::tests::repairs::a_decision_without_a_held_body_is_tracked_until_its_row_is_confirmed
unnoticed-rewind        --lib           history::tests::a_point_of_a_lost_history_is_refused_after_its_position_has_been_overtaken
future-kept             --lib           store::tests::repairs::a_future_delete_outranks_the_feed_only_until_it_is_lowered
future-wins             --test=protocol model::refusals::acknowledged_messages_take_effect_in_their_true_order
resolved-never-falls    --lib           changes::reader_position::tests::the_resolved_timestamp_follows_a_corrected_clock
drop-late-versions      --test=protocol model::history::any_delivery_gives_the_history_of_ordered_delivery
false-majority          --lib           store::tests::contents::a_damaged_replica_cannot_send_a_snapshot
lag-ignored             --lib           replication::tests::a_replica_is_current_only_if_both_it_and_its_leader_say_so
rebuild-stuck           --lib           plan::tests::a_rebuild_starts_again_when_the_disk_is_lost_again
rows-uncompared         --test=system   chaos::what_a_damaged_leader_has_decided_is_undone_or_reported
END
)

# The bugs that the simulator must find within `seeds_max` seeds.
simulated="ack-before-sync volatile-vote stale-read endless-lease sync-error-dropped applied-apart
    apply-ahead-of-sync quorum-off-by-one seq-off-by-one silent-revision own-clock never-reordered
    early-refusal any-repeat never-confirmed unnoticed-rewind future-kept drop-late-versions
    future-wins false-majority lag-ignored rebuild-stuck rows-uncompared
    stalled-leader waiting-read cut-off-leader never-relayed"
seeds_max=${BITE_SEEDS_MAX:-40}

# Test builds contain the bugs, so this compiles nothing after `make test`.
cargo test --locked --workspace --lib --test node --test router --test system --test protocol --no-run --quiet
now() { date +%s.%N; }
# Runs exactly one test with the given bug enabled.
check() {
    local bug=$1 target=$2 test=$3
    PLATBOOK_BUG=$bug timeout "$seconds_max" \
        cargo test --locked --workspace "$target" --quiet \
        -- --exact "$test" 2>&1
}

missed=0
count=0
printf '%-24s %-9s %7s  %s\n' BUG RESULT SECONDS CHECK
while read -r bug target test; do
    count=$((count + 1))
    begun=$(now)
    # The test must exist and must pass without the bug.
    if ! said=$(check "" "$target" "$test") || ! grep -q '1 passed' <<<"$said"; then
        printf '%-24s %-9s %7s  %s\n' "$bug" "unsound" - "$test: fails or is not found without a bug"
        missed=$((missed + 1))
        continue
    fi
    begun=$(now)
    if said=$(check "$bug" "$target" "$test"); then
        result=MISSED
        missed=$((missed + 1))
    elif grep -q "$test" <<<"$said"; then
        result=caught
    else
        result=BROKEN
        missed=$((missed + 1))
    fi
    took=$(awk -v a="$begun" -v b="$(now)" 'BEGIN { printf "%.1f", b - a }')
    printf '%-24s %-9s %7s  %s\n' "$bug" "$result" "$took" "$test"
done <<<"$checks"

# Every failed run saves its logs in a temporary file.
logs=$(mktemp -d)
trap 'rm -r "$logs"' EXIT
simulation() { # BUG SEED FAULTS: prints the result and fails on a violation
    # shellcheck disable=SC2086 # word splitting is intended
    PLATBOOK_BUG=$1 RUST_LOG=off TMPDIR=$logs timeout "$seconds_max" \
        "$simulator" run --json --seed "$2" $3 2>/dev/null
}
# Restricts the injected faults for bugs that other faults would mask, or that few seeds reach.
faults_for() {
    case $1 in
    endless-lease) echo "--fault cut-from-nodes" ;;
    unnoticed-rewind) echo "--fault rewind" ;;
    own-clock) echo "--fault clock" ;;
    future-kept | future-wins) echo "--fault clocks-together" ;;
    false-majority) echo "--incident damage-in-outage" ;;
    lag-ignored) echo "--incident outage" ;;
    rebuild-stuck) echo "--incident wipe-twice" ;;
    stalled-leader | waiting-read) echo "--incident stalled-leader" ;;
    cut-off-leader) echo "--incident cut-follower" ;;
    never-relayed) echo "--incident cut-leader" ;;
    rows-uncompared) echo "--incident redelivery" ;;
    esac
}
# Prints the first violation, truncated. Prints nothing if the run produced no result.
first_violation() { sed -n 's/.*"violations":\["\([^"]*\).*/\1/p' <<<"$1" | cut -c1-100; }

for bug in $simulated; do
    count=$((count + 1))
    begun=$(now)
    seed=1
    faults=$(faults_for "$bug")
    while [ "$seed" -le "$seeds_max" ] && said=$(simulation "$bug" "$seed" "$faults"); do seed=$((seed + 1)); done
    took=$(awk -v a="$begun" -v b="$(now)" 'BEGIN { printf "%.1f", b - a }')
    if [ "$seed" -gt "$seeds_max" ]; then
        result=MISSED
        what="simulation: nothing in $seeds_max seeds"
    elif simulation "" "$seed" "$faults" >/dev/null; then
        result=caught
        what="simulation, seed $seed: $(first_violation "$said")"
    else
        result=unsound
        what="simulation, seed $seed: fails without a bug"
    fi
    [ "$result" = caught ] || missed=$((missed + 1))
    printf '%-24s %-9s %7s  %s\n' "$bug" "$result" "$took" "$what"
done
echo "bite: $((count - missed)) of $count checks caught their bug"
[ "$missed" -eq 0 ]
