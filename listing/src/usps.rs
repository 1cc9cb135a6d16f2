//! Address abbreviations, after USPS Publication 28.
//!
//! Entries are separated by `|`. Each lists the indexed word and then its other spellings.

/// Street suffixes (appendix C1).
pub const SUFFIXES: &str = "\
    alley allee ally aly|annex anex annx anx|arcade arc|avenue av ave aven avenu avn avnue|\
    bayou bayoo byu|beach bch|bend bnd|bluff blf bluf|bluffs blfs|bottom bot btm bottm|\
    boulevard blvd boul boulv|branch br brnch|bridge brdge brg|brook brk|brooks brks|burg bg|\
    burgs bgs|bypass byp bypa bypas byps|camp cp cmp|canyon canyn cnyn cyn|cape cpe|\
    causeway causwa cswy|center cen cent centr centre cnter cntr ctr|centers ctrs|\
    circle cir circ circl crcl crcle|circles cirs|cliff clf|cliffs clfs|club clb|common cmn|\
    commons cmns|corner cor|corners cors|course crse|court ct crt|courts cts|cove cv|\
    coves cvs|creek crk|crescent cres crsent crsnt|crest crst|crossing crssng xing|\
    crossroad xrd|crossroads xrds|curve curv|dale dl|dam dm|divide div dv dvd|\
    drive dr driv drv|drives drs|estate est|estates ests|\
    expressway exp expr express expw expy expwy|extension ext extn extnsn|extensions exts|\
    falls fls|ferry frry fry|field fld|fields flds|flat flt|flats flts|ford frd|fords frds|\
    forest forests frst|forge forg frg|forges frgs|fork frk|forks frks|fort frt ft|\
    freeway freewy frway frwy fwy|garden gardn grden grdn gdn|gardens gdns grdns|\
    gateway gatewy gatway gtway gtwy|glen gln|glens glns|green grn|greens grns|grove grov grv|\
    groves grvs|harbor harb harbr hbr hrbor|harbors hbrs|haven hvn|heights ht hts hgts|\
    highway highwy hiway hiwy hway hwy|hill hl|hills hls|hollow hllw hollows holw holws|\
    inlet inlt|island is islnd|islands islnds iss|isle isles|\
    junction jct jction jctn junctn juncton|junctions jctns jcts|key ky|keys kys|knoll knl knol|\
    knolls knls|lake lk|lakes lks|landing lndg lndng|lane ln|light lgt|lights lgts|loaf lf|\
    lock lck|locks lcks|lodge ldg ldge lodg|loop loops lp|manor mnr|manors mnrs|meadow mdw|\
    meadows mdws medows|mill ml|mills mls|mission missn mssn msn|motorway mtwy|mount mnt mt|\
    mountain mntain mntn mountin mtin mtn|mountains mntns mtns|neck nck|orchard orch orchrd|\
    oval ovl|overpass opas|park prk parks|parkway parkwy pkway pkwy pky parkways pkwys|\
    passage psge|path paths|pike pikes|pine pne|pines pnes|place pl|plain pln|plains plns|\
    plaza plz plza|point pt|points pts|port prt|ports prts|prairie pr prr|\
    radial rad radiel radl|ranch ranches rnch rnchs|rapid rpd|rapids rpds|rest rst|\
    ridge rdg rdge|ridges rdgs|river riv rvr rivr|road rd|roads rds|route rte rt|shoal shl|\
    shoals shls|shore shoar shr|shores shoars shrs|skyway skwy|spring spg spng sprng|\
    springs spgs spngs sprngs|spur spurs|square sq sqr sqre squ|squares sqrs sqs|\
    station sta statn stn|stravenue stra strav straven stravn strvn strvnue|stream streme strm|\
    street st str strt|streets sts|summit smt sumit sumitt|terrace ter terr|throughway trwy|\
    trace traces trce|track tracks trak trk trks|trafficway trfy|trail trails trl trls|\
    trailer trlr trlrs|tunnel tunel tunl tunls tunnels tunnl|turnpike trnpk turnpk tpke|\
    underpass upas|union un|unions uns|valley vally vlly vly|valleys vlys|\
    viaduct vdct via viadct|view vw|views vws|village vill villag villg villiage vlg|\
    villages vlgs|ville vl|vista vis vist vst vsta|walk walks|way wy|well wl|wells wls";

/// Directionals (appendix B).
pub const DIRECTIONALS: &str = "\
    north n|south s|east e|west w|northeast ne|northwest nw|southeast se|southwest sw";

/// Other words in names. `St` and `Dr` each have two meanings, which therefore share a term.
pub const OTHERS: &str = "\
    creek ck|crescent cresent|heights height|park pk|trail tr|turnpike tpk|\
    street saint|drive doctor|ste sainte|junior jr|county cnty|township twp|elementary elem|\
    building bldg|floor fl";

/// Secondary unit designators that take a number (appendix C2), with each spelling.
pub const DESIGNATORS: &str = "\
    apartment|apt|building|bldg|department|dept|floor|fl|hangar|hngr|lot|office|ofc|\
    penthouse|ph|pier|room|rm|slip|space|spc|suite|ste|trailer|trlr|unit";

/// Returns each abbreviation in `tables` with the word that it stands for.
pub fn spellings(tables: &[&'static str]) -> impl Iterator<Item = (&'static str, &'static str)> {
    let entries = tables.iter().flat_map(|table| table.split('|'));
    let entries = entries.filter_map(|entry| entry.split_once(' '));
    entries.flat_map(|(word, others)| others.split(' ').map(move |one| (one, word)))
}
