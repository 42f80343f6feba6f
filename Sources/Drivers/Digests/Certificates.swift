internal import CCrypto

/// Whether OpenSSL finds certificates in a PEM file.
package func hasCertificates(file: String) -> Bool {
    guard let store = X509_STORE_new() else { return false }
    defer {
        X509_STORE_free(store)
        ERR_clear_error()
    }
    return X509_STORE_load_file(store, file) == 1
}
