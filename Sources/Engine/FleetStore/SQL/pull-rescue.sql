-- Offers the jobs of dead pull workers again.
-- $1 term
select gaia.rescue_claims(null) from gaia.leader where term = $1
