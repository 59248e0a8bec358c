//! APIs for SASL, SCRAM credentials and ACLs.

mod alter_user_scram_credentials;
mod create_acls;
mod delete_acls;
mod describe_acls;
mod describe_user_scram_credentials;
mod sasl_authenticate;
mod sasl_handshake;
