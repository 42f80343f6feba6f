import FileSubsystem
import FleetConfiguration
import ObjectStore
import RootedFiles
import Roots

extension FleetConfiguration {
    /// Opens the roots of `file.roots`. Close them before their threads.
    ///
    /// - Parameter name: opens only this one, so that a fault of another does not matter.
    package func roots(only name: String? = nil, threads: FileThreads) throws(ConfigurationError) -> Roots {
        let files = try fileSettings(only: name)
        do { return try Roots(files.roots, threads: threads, store: files.store) } catch {
            throw ConfigurationError("file.roots", "\(error)")
        }
    }

    /// The settings `file.…`, with the store of the buckets.
    func fileSettings(only root: String? = nil) throws(ConfigurationError) -> FileSettings {
        var files = try settings(FileSettings.self)
        if let root { files.roots.removeAll { $0.name != root } }
        guard let bucket = files.roots.first(where: { $0.directory == nil }) else { return files }
        let store = try settings(StoreSettings.self)
        @Sendable func keys() throws(ConfigurationError) -> ObjectStore.Keys {
            func required(_ name: String, _ text: String?, _ file: String?) throws(ConfigurationError) -> String {
                if let key = try secret("s3", text, file, named: name) { return key }
                throw ConfigurationError(
                    "s3.\(name)", "the root '\(bucket.name)' is a bucket; set this, or s3.\(name)_file")
            }
            return ObjectStore.Keys(
                access: try required("access_key", store.accessKey, store.accessKeyFile),
                secret: try required("secret_key", store.secretKey, store.secretKeyFile),
                sessionToken: try secret("s3", nil, store.sessionTokenFile, named: "session_token"))
        }
        _ = try keys()
        files.store = ObjectStore.Configuration(endpoint: store.endpoint, region: store.region, caFile: store.caFile) {
            try keys()
        }
        return files
    }
}
