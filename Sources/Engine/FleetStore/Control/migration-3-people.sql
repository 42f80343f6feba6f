-- Lines under Activity, and the answers to their requests, say whom they are about.

alter table gaia.operator_action add people bigint[];
alter table gaia.request add target text, add people bigint[];
