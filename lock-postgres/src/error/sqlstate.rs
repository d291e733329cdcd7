//! The codes of the server's errors. Those of PostgreSQL have the names of its appendix "PostgreSQL Error Codes".

/// `hasp_fence` raises this if the lock is lost. PostgreSQL does not use the class HL.
pub(crate) const FENCE_LOST: &str = "HL001";
/// A migration refuses to create a second set of tables.
pub(crate) const SECOND_SET_OF_TABLES: &str = "HL002";

pub(crate) const WARNING: &str = "01000";
/// PgBouncer also gives this code to all errors of its own.
pub(crate) const PROTOCOL_VIOLATION: &str = "08P01";
pub(crate) const FEATURE_NOT_SUPPORTED: &str = "0A000";
pub(crate) const CHARACTER_NOT_IN_REPERTOIRE: &str = "22021";
pub(crate) const INVALID_PARAMETER_VALUE: &str = "22023";
pub(crate) const UNTRANSLATABLE_CHARACTER: &str = "22P05";
pub(crate) const READ_ONLY_SQL_TRANSACTION: &str = "25006";
pub(crate) const IN_FAILED_SQL_TRANSACTION: &str = "25P02";
pub(crate) const IDLE_IN_TRANSACTION_SESSION_TIMEOUT: &str = "25P03";
pub(crate) const TRANSACTION_TIMEOUT: &str = "25P04";
pub(crate) const INVALID_SQL_STATEMENT_NAME: &str = "26000";
pub(crate) const INVALID_AUTHORIZATION_SPECIFICATION: &str = "28000";
pub(crate) const INVALID_PASSWORD: &str = "28P01";
/// The database does not exist.
pub(crate) const INVALID_CATALOG_NAME: &str = "3D000";
pub(crate) const INVALID_SCHEMA_NAME: &str = "3F000";
pub(crate) const SERIALIZATION_FAILURE: &str = "40001";
pub(crate) const DEADLOCK_DETECTED: &str = "40P01";
pub(crate) const INSUFFICIENT_PRIVILEGE: &str = "42501";
pub(crate) const UNDEFINED_COLUMN: &str = "42703";
/// A role, a type or a setting does not exist.
pub(crate) const UNDEFINED_OBJECT: &str = "42704";
pub(crate) const UNDEFINED_FUNCTION: &str = "42883";
pub(crate) const UNDEFINED_TABLE: &str = "42P01";
pub(crate) const DUPLICATE_PREPARED_STATEMENT: &str = "42P05";
pub(crate) const DISK_FULL: &str = "53100";
pub(crate) const OUT_OF_MEMORY: &str = "53200";
pub(crate) const TOO_MANY_CONNECTIONS: &str = "53300";
pub(crate) const CONFIGURATION_LIMIT_EXCEEDED: &str = "53400";
pub(crate) const PROGRAM_LIMIT_EXCEEDED: &str = "54000";
pub(crate) const OBJECT_NOT_IN_PREREQUISITE_STATE: &str = "55000";
/// The statement has reached its `lock_timeout`.
pub(crate) const LOCK_NOT_AVAILABLE: &str = "55P03";
/// The statement took too long, or an operator has stopped it.
pub(crate) const QUERY_CANCELED: &str = "57014";
pub(crate) const ADMIN_SHUTDOWN: &str = "57P01";
pub(crate) const CRASH_SHUTDOWN: &str = "57P02";
pub(crate) const CANNOT_CONNECT_NOW: &str = "57P03";
pub(crate) const DATABASE_DROPPED: &str = "57P04";
pub(crate) const IDLE_SESSION_TIMEOUT: &str = "57P05";
/// The proxies of Neon and Supabase also give this code to errors of their own.
pub(crate) const INTERNAL_ERROR: &str = "XX000";
