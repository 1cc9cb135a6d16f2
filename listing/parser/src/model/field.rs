//! The catalog of interpreted fields: their types, audiences and alternative names.

use super::names::same;

/// The type of a field's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// Free text.
    Text,
    /// One enumeration value.
    Lookup,
    /// A list of enumeration values.
    Lookups,
    /// A boolean.
    Flag,
    /// A display permission. Every occurrence counts, not only the preferred spelling.
    Permission,
    /// A positive amount of money.
    Money,
    /// A number that may be zero or fractional.
    Count,
    /// A positive area, converted to square feet.
    Area,
    /// The unit of an area.
    Unit,
    /// The period of a payment.
    Frequency,
    /// A calendar year.
    Year,
    /// A latitude or longitude.
    Degrees,
    /// A calendar date.
    Date,
    /// An instant.
    Time,
    /// Media records or URLs.
    Media,
}

/// Whether a field appears in the public projection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It appears whenever the listing is public.
    Public,
    /// It appears unless the seller withholds the address.
    Address,
    /// It never appears, although values derived from it may.
    Private,
}

macro_rules! catalog {
    ($($name:ident: $kind:ident, $access:ident $(, $alias:literal)*;)*) => {
        /// An interpreted field, named as in the RESO Data Dictionary where that defines it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Field {
            $(#[doc = concat!("The `", stringify!($name), "` field.")] $name,)*
        }

        impl Field {
            /// All fields, in the order of their discriminants.
            pub const ALL: &[Field] = &[$(Field::$name),*];
        }

        static CATALOG: &[(&str, Kind, Access, &[&str])] =
            &[$((stringify!($name), Kind::$kind, Access::$access, &[$($alias),*])),*];
    };
}

// Aliases are in order of preference. Those marked with `*` are too ambiguous to trust outside a
// portal export: elsewhere, a field called `text` could hold private notes.
catalog! {
    // Display permissions.
    InternetEntireListingDisplayYN: Permission, Private, "InternetEntireListingDisplay",
        "DisplayInternetEntireListing", "InternetDisplayYN", "InternetListingDisplayYN",
        "InternetYN", "DisplayOnInternet", "PublishToInternet", "DisplayPublic",
        "DisplayListing", "DisplayListingOnInternet", "PermitInternetYN", "InternetDisplay",
        "InternetListingDisplay", "DisplayOnInternetYN", "ShowOnInternet", "AllowInternetDisplay";
    InternetAddressDisplayYN: Permission, Private, "InternetAddressDisplay",
        "DisplayAddressOnInternet", "AddressDisplayYN", "DisplayAddressYN", "DiscloseAddress",
        "ShowAddress", "ShowAddressYN", "ShowAddressOnInternet", "PermitAddressInternetYN";
    InternetAutomatedValuationDisplayYN: Permission, Private, "InternetAutomatedValuationDisplay";
    MlgCanView: Permission, Private;
    MlgCanUse: Permission, Private;
    IDXParticipationYN: Permission, Private, "IDXOptInYN", "IDXOptIn", "IDXYN", "IDXInclude",
        "IDXParticipation";
    IDXOptOutYN: Permission, Private, "IDXOptOut", "InternetOptOutYN", "SellerOptOut",
        "SellerOptOutYN", "InternetOptOut", "OptOut", "OptOutYN", "DoNotPublish", "DoNotDisplay",
        "HideListing", "HideFromInternet";
    HideAddressYN: Permission, Private, "HideAddress", "WithholdAddress", "SuppressAddress",
        "IsUndisclosedAddress", "UndisclosedAddress";
    IDXMustRemovePhotosYN: Permission, Private;
    IDXMustRemovePrimaryPhotoYN: Permission, Private;
    // Classification.
    StandardStatus: Lookup, Public;
    MlsStatus: Text, Private;
    Status: Text, Private, "ListingStatus", "HomeStatus", "PropertyStatus", "Stat";
    PropertyType: Lookup, Public, "HomeType", "*Style";
    PropertySubType: Lookup, Public;
    TransactionType: Text, Private, "SaleType", "ListingType", "SaleOrLease", "SaleOrRent";
    SpecialListingConditions: Lookups, Public;
    LandLeaseYN: Flag, Private, "LandLease", "LeasedLand";
    // Prices and fees.
    ListPrice: Money, Public, "ListingPrice", "AskingPrice";
    CurrentPrice: Money, Private, "Price";
    LeaseAmount: Money, Private, "Rent", "RentPrice", "LeasePrice", "MonthlyRent";
    LeaseAmountFrequency: Frequency, Public, "RentFrequency", "LeasePriceFrequency";
    OriginalListPrice: Money, Public, "OriginalPrice";
    PreviousListPrice: Money, Private;
    ClosePrice: Money, Public, "SoldPrice", "ClosedPrice", "ClosingPrice", "SalePrice",
        "SalesPrice", "*LastSoldPrice";
    AssociationFee: Money, Public, "HoaFee", "HoaFees", "HoaDues", "HOA";
    AssociationFeeFrequency: Frequency, Public, "HoaFrequency", "HoaFeeFrequency";
    AssociationFeeMonthly: Money, Private, "HOA/Month", "MonthlyHoa", "HoaMonthly",
        "MonthlyHoaFee";
    TaxAnnualAmount: Money, Public, "*Tax";
    // Event dates.
    OnMarketDate: Date, Public, "OnMarketTimestamp", "ListDate", "ListingDate", "DateListed";
    ListingContractDate: Date, Public;
    BackOnMarketDate: Date, Private;
    PurchaseContractDate: Date, Private, "PendingDate", "PendingTimestamp";
    ContingentDate: Date, Private;
    CloseDate: Date, Public, "SoldDate", "ClosedDate", "ClosingDate", "DateSold", "SaleDate",
        "DateOfSale", "ActualCloseDate", "SettledDate", "*LastSoldDate";
    OffMarketDate: Date, Private, "OffMarketTimestamp";
    ExpirationDate: Date, Private;
    WithdrawnDate: Date, Private;
    CancellationDate: Date, Private, "CancelationDate";
    ContractStatusChangeDate: Date, Private;
    OriginalEntryTimestamp: Time, Public;
    StatusChangeTimestamp: Time, Private, "LastStatusChangeDate";
    PriceChangeTimestamp: Time, Private;
    ModificationTimestamp: Time, Private;
    DaysOnMarket: Count, Private, "DaysOnMls", "DOM", "DaysOnZillow";
    // Structure and lot.
    BedroomsTotal: Count, Public, "Bedrooms", "Beds", "BedsTotal", "TotalBedrooms";
    BathroomsTotalInteger: Count, Public;
    BathroomsTotalDecimal: Count, Public, "BathroomsTotal", "Bathrooms", "Baths", "BathsTotal",
        "TotalBaths";
    BathroomsFull: Count, Public, "FullBaths", "BathsFull", "FullBathrooms";
    BathroomsThreeQuarter: Count, Public, "BathsThreeQuarter";
    BathroomsHalf: Count, Public, "HalfBaths", "BathsHalf", "HalfBathrooms";
    BathroomsOneQuarter: Count, Public;
    BathroomsPartial: Count, Public, "PartialBathrooms";
    LivingArea: Area, Public, "SquareFeet", "SqFt", "SquareFootage", "SqFtLiving", "SqFtTotal";
    LivingAreaUnits: Unit, Private;
    AboveGradeFinishedArea: Area, Private;
    AboveGradeFinishedAreaUnits: Unit, Private;
    BelowGradeFinishedArea: Area, Private;
    BelowGradeFinishedAreaUnits: Unit, Private;
    BuildingAreaTotal: Area, Private;
    BuildingAreaUnits: Unit, Private;
    LotSizeSquareFeet: Area, Public, "LotSqFt", "SqFtLot", "*LotSize";
    LotSizeAcres: Area, Private, "Acres", "LotAcres", "Acreage";
    LotSizeArea: Area, Private;
    LotSizeUnits: Unit, Private;
    YearBuilt: Year, Public, "YrBuilt";
    YearBuiltEffective: Year, Private;
    Stories: Count, Public;
    StoriesTotal: Count, Public;
    GarageSpaces: Count, Public, "*ParkingGarage";
    FireplacesTotal: Count, Public, "Fireplaces";
    // Location.
    UnparsedAddress: Text, Address, "FullStreetLine", "StreetAddress", "FullStreetAddress",
        "Address", "FullAddress", "FormattedAddress", "*Street";
    StreetNumber: Text, Address, "StreetNumberNumeric";
    StreetDirPrefix: Text, Address;
    StreetName: Text, Address;
    StreetSuffix: Text, Address;
    StreetDirSuffix: Text, Address;
    UnitNumber: Text, Address, "Unit";
    Latitude: Degrees, Address, "Lat";
    Longitude: Degrees, Address, "Lon", "Lng", "Long";
    City: Text, Public, "PostalCity";
    StateOrProvince: Text, Public, "State";
    PostalCode: Text, Public, "ZipOrPostalCode", "ZipCode", "Zip";
    CountyOrParish: Text, Public, "County";
    SubdivisionName: Text, Public, "Subdivision", "*Location", "*Neighborhoods";
    MLSAreaMajor: Text, Public;
    ElementarySchool: Text, Public;
    MiddleOrJuniorSchool: Text, Public;
    HighSchool: Text, Public;
    ParcelNumber: Text, Private, "APN", "ParcelId";
    // Marketing.
    ListingId: Text, Public, "MLS#", "MlsNumber", "*MlsId";
    PublicRemarks: Text, Public, "*Text";
    ListOfficeName: Text, Public, "*OfficeName", "*BrokerName";
    ListOfficeKey: Text, Private, "*OfficeId";
    ListAgentKey: Text, Private, "*AgentId";
    Media: Media, Private, "*AltPhotos";
    PrimaryPhoto: Media, Private;
    PhotosCount: Count, Private;
    // Features.
    WaterfrontYN: Flag, Public, "Waterfront";
    ViewYN: Flag, Public;
    PoolPrivateYN: Flag, Public, "PoolYN", "PrivatePool", "HasPool", "Pool";
    SpaYN: Flag, Public, "Spa", "HotTub";
    GarageYN: Flag, Public;
    FireplaceYN: Flag, Public, "Fireplace";
    BasementYN: Flag, Public;
    CoolingYN: Flag, Public;
    HorseYN: Flag, Public;
    NewConstructionYN: Flag, Public, "NewConstruction";
    SeniorCommunityYN: Flag, Public;
    AccessibilityFeatures: Lookups, Public;
    Appliances: Lookups, Public;
    ArchitecturalStyle: Lookups, Public;
    Basement: Lookups, Public;
    CommunityFeatures: Lookups, Public;
    ConstructionMaterials: Lookups, Public;
    Cooling: Lookups, Public;
    ExteriorFeatures: Lookups, Public;
    Fencing: Lookups, Public;
    FireplaceFeatures: Lookups, Public;
    Flooring: Lookups, Public;
    GreenEnergyEfficient: Lookups, Public;
    Heating: Lookups, Public;
    HorseAmenities: Lookups, Public;
    InteriorFeatures: Lookups, Public;
    LaundryFeatures: Lookups, Public;
    Levels: Lookups, Public;
    LotFeatures: Lookups, Public;
    ParkingFeatures: Lookups, Public;
    PatioAndPorchFeatures: Lookups, Public;
    PoolFeatures: Lookups, Public;
    PropertyCondition: Lookups, Public;
    Roof: Lookups, Public;
    SecurityFeatures: Lookups, Public;
    SpaFeatures: Lookups, Public;
    StructureType: Lookups, Public;
    View: Lookups, Public;
    WaterfrontFeatures: Lookups, Public;
    // The discriminants above are released, so further fields are appended here.
    FeedTypes: Permission, Private;
    AssociationYN: Flag, Public, "HoaYN", "HasHoa", "HasAssociation";
    AssociationFee2: Money, Public;
    AssociationFee2Frequency: Frequency, Public;
    AssociationFee3: Money, Public;
    AssociationFee3Frequency: Frequency, Public;
    QualifiedSaleYN: Flag, Private, "QualifiedSale", "ValidSale", "ArmsLength";
    MultiParcelSaleYN: Flag, Private, "MultiParcelSale", "IsMultiSale";
    ParcelsSold: Count, Private, "NumParcelsSale", "NumberOfParcelsSold";
    EntryLevel: Count, Public, "UnitFloor", "UnitFloorNumber", "FloorNumber", "UnitLevel";
    BuildingName: Text, Private;
}

impl Field {
    /// Finds a field by any spelling of its standard name.
    pub fn parse(name: &str) -> Option<Field> {
        Field::ALL.iter().copied().find(|field| same(field.name(), name))
    }

    /// Returns the standard name.
    pub fn name(self) -> &'static str {
        CATALOG[self as usize].0
    }

    /// Returns the type of the value.
    #[inline]
    pub fn kind(self) -> Kind {
        CATALOG[self as usize].1
    }

    /// Returns whether the field appears in the public projection.
    #[inline]
    pub fn access(self) -> Access {
        CATALOG[self as usize].2
    }

    /// Returns the alternative names. A leading `*` restricts a name to portal exports.
    pub fn aliases(self) -> &'static [&'static str] {
        CATALOG[self as usize].3
    }
}
