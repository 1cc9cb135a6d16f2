//! Edited blocks, the reach of estimates, and parameters that outlive their fit.

use super::*;
use crate::block::edit::{Edit, edited};
use crate::model::Parameters;
use crate::reach::{ChangedSales, traced};

/// Returns a sale that often duplicates another one, or shares a deed with it.
fn related(random: &mut StdRng, sales: &[Sale]) -> Sale {
    let mut sale = sales[random.random_range(0..sales.len())];
    sale.home.identity.listing = random.random();
    sale.home.details.zip = random.random_range(0..4);
    match random.random_range(0..4) {
        // Within 30 days, the same home and price are a duplicate. Duplicates can form chains.
        0 => sale.day += random.random_range(0..40),
        // A neighbour with the same date and price shares a deed if that price is unusually high.
        1 => sale.home.identity.parcel = random.random(),
        2 => sale.price = (sale.price / 100 * random.random_range(140..250)).min(50_000_000),
        _ => {
            sale.home.identity.parcel = random.random();
            sale.home.position[0] += random.random_range(-300_000..300_000);
            sale.day += random.random_range(-400..400);
        }
    }
    sale
}

/// Returns everything that a fit or an estimate can read from a block.
fn contents(block: &Arc<Block>, home: &Home) -> Vec<Vec<Sale>> {
    let all = || i32::MIN..i32::MAX;
    let mut lists = vec![Vec::from_iter(block.during(all()).copied())];
    lists.extend(block.cells(all()).map(|cell| cell.copied().collect()));
    lists.extend(block.zips().map(|(zip, _)| block.in_zip(zip, all()).copied().collect()));
    let search = Search { home, days: all(), kind: None, count: 60, km: 25.0 };
    let found = search.run(std::slice::from_ref(block), None, |_| true);
    lists.push(found.iter().map(|one| *one.sale).collect());
    lists
}

#[test]
fn an_edited_block_equals_a_new_block_of_the_same_records() {
    let mut side_effects = 0;
    // The histories have ten sales per day, one every third day, and monthly dates.
    for (seed, (sales_per_date, days_between)) in [(10, 1), (1, 3), (150, 30)].iter().enumerate() {
        let mut random = StdRng::seed_from_u64(seed as u64);
        let mut records = sales(1_200);
        for (index, sale) in records.iter_mut().enumerate() {
            sale.day = FIRST_DAY + index as i32 / sales_per_date * days_between;
        }
        let mut block = Arc::new(Block::new(records.clone()));
        for step in 0..400 {
            let mut edits = Vec::new();
            for _ in 0..if step % 100 == 99 { 60 } else { random.random_range(1..3) } {
                // Edits favour the latest records, so that they meet each other.
                let recent = records.len() - 12;
                let first = if random.random_bool(0.8) { recent } else { 0 };
                if random.random_bool(0.3) {
                    let at = random.random_range(first..records.len());
                    edits.push(Edit::Remove(records.remove(at)));
                } else {
                    records.push(related(&mut random, &records[first..]));
                    edits.push(Edit::Add(records[records.len() - 1]));
                }
            }
            let (new, changed) = edited(&block, &edits);
            let old = std::mem::replace(&mut block, Arc::new(new));
            let home = records[records.len() - 1].home;
            let expected = Arc::new(Block::new(records.clone()));
            assert!(contents(&block, &home) == contents(&expected, &home), "seed {seed}, {step}");
            let gained = changed.iter().filter(|sale| !old.sales.contains(sale));
            let lost = changed.iter().filter(|sale| !block.sales.contains(sale));
            assert_eq!(old.sales.len() + gained.count() - lost.count(), block.sales.len());
            assert_eq!(edited(&block, &edits).1, [], "seed {seed}, {step} was repeated");
            side_effects += usize::from(changed.len() > edits.len());
        }
    }
    assert!(side_effects > 10, "only {side_effects} edits changed the verdict on another sale");
}

#[test]
fn a_sale_changes_only_the_estimates_that_reach_it() {
    let mut random = StdRng::seed_from_u64(3);
    // Ten years of sales, so that many a previous sale precedes the window. Flats are rare.
    let mut records = sales(6_000);
    for (index, sale) in records.iter_mut().enumerate() {
        sale.day = FIRST_DAY + index as i32 * 6 / 10;
        sale.home.kind = if index % 40 == 0 { HomeType::Condominium } else { HomeType::House };
        sale.home.details.zip = 98_100 + index as u32 % 3;
    }
    let offer = |(index, sale): (usize, &Sale)| {
        let mut home = sale.home;
        home.identity.listing ^= 1;
        home.identity.parcel ^= index as u32 % 2;
        home.without_coordinates().filter(|_| index % 10 == 3).unwrap_or(home)
    };
    let homes: Vec<Home> = records.iter().step_by(130).enumerate().map(offer).collect();
    let end = FIRST_DAY + 4_000;
    let parameters = Parameters::of(&Model::from_sales(&market(&records), end).unwrap());
    let value = |block: &Arc<Block>| {
        let model = parameters.model(&Market::new([block.clone()]), end);
        let one = |home| traced(&model, home, |choice| model.estimate_with(home, choice));
        (Vec::from_iter(homes.iter().map(one)), model)
    };
    let mut block = Arc::new(Block::new(records.clone()));
    let mut before = value(&block).0;
    let (mut reached, mut moved) = (0, 0);
    for step in 0..100 {
        let edit = if step % 2 == 0 {
            Edit::Add(related(&mut random, &records))
        } else {
            Edit::Remove(records[random.random_range(0..records.len())])
        };
        let (new, changed) = edited(&block, &[edit]);
        block = Arc::new(new);
        let (after, model) = value(&block);
        let changed = ChangedSales::new(&model, &changed);
        for ((old, reach), (new, _)) in before.iter().zip(&after) {
            assert!(old == new || changed.affect(reach), "step {step} missed {reach:?}");
            reached += usize::from(changed.affect(reach));
            moved += usize::from(old != new);
        }
        before = after;
    }
    assert!(moved > 30 && reached < 100 * homes.len() / 3, "{moved} moved of {reached} reached");
}

#[test]
fn parameters_with_their_own_sales_are_the_fitted_model() {
    let sales = sales(400);
    let offers: Vec<_> = sales.iter().map(|sale| Sale { day: 0, ..*sale }).collect();
    let [sold, offered] = [&sales, &offers].map(|sales| market(sales));
    let models = [Model::from_sales(&sold, FIRST_DAY + 40), Model::from_asking_prices(&offered)];
    for (model, market) in models.map(Option::unwrap).iter().zip([&sold, &offered]) {
        let parameters = Parameters::of(model);
        let later = parameters.model(market, FIRST_DAY + 90);
        assert!(parameters.is_valid());
        for Sale { home, .. } in &sales[..4] {
            assert_eq!(later.estimate(home, &[]), model.estimate(home, &[]));
        }
    }
}
