// The door: a folder's SQL can ask the folders above it only through these functions. `FolderOrderTests` checks that.
//
// Each file here has one question about a job: store it, describe it, can it start, can it end, restart it, erase it. A function passes its
// question to the capabilities that have an answer, and decides nothing itself. Most answers are in their files *-answers.functions.sql.
//
// - Ask only about a job that is not plain, unless the function's comment says otherwise. So a plain job touches no capability's table.
// - Unless you only describe a job, lock it first, in an earlier statement. After a wait for a lock, PostgreSQL reads the locked row again,
//   but no other.
// - A function that returns a table is inlined. Give it a job's subsystem and key, because a whole row would be copied with its payload.
