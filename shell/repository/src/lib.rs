//! Repositories of incremental backups, in a directory or in S3. See `docs/internals/repository-format.md`.
