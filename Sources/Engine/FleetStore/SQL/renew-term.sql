-- Renews the leader's term. No row: another dispatcher leads. $1 term
update gaia.leader set renewed_at = now() where term = $1 returning term
