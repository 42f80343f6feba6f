-- Whether the leader has any dependency left to review.
select exists (select from gaia.dependency where state in ('waiting', 'blocked'))
