/// What must hold for every row of `gaia.job`. Tests and chaos runs add it to their databases, so a transition that breaks it fails at
/// once. A real fleet does without, because PostgreSQL parses a constraint again for every statement.
package enum LedgerAssertions {
    package static let sql = """
        alter table gaia.job drop constraint if exists job_complete, add constraint job_complete check (
            case state
                when 'running' then num_nulls(worker, epoch, claimed_at) = 0 and is_normalised
                when 'queued' then is_normalised
                when 'retrying' then not_before is not null and is_normalised
                when 'scheduled' then not_before is not null
                -- A job from SQL can end before its payload is normalised.
                else finished_at is not null end
            and (not details_removed or state in ('succeeded', 'cancelled'))
            and not (is_plain and erased)
            and (not is_dropped or state = 'discarded')
            and case when waits_for is null then not_before < 'infinity' else state in ('scheduled', 'retrying') end)
        """
}
