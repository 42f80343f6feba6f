import FleetModel

extension FleetConfiguration {
    /// A token from a setting or from a file; nil if neither is set.
    ///
    /// - Parameter group: the group of the settings, such as `admin`.
    package func secret(_ group: String, _ token: String?, _ file: String?, named name: String = "token")
        throws(ConfigurationError) -> String?
    {
        func named(_ key: String) -> String {
            "\(group).\(key) (\(SettingDescription.variable(of: "\(group).\(key)")))"
        }
        switch (token, file) {
        case (.some, .some):
            throw ConfigurationError("\(named(name)) and \(named(name + "_file")) are both set; remove one of them")
        case (let token, nil): return token
        case (nil, let path?): return try Self.secret("\(group).\(name)_file", in: path)
        }
    }
}
